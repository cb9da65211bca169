package pglog

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pemba-authz/pemba/store"
)

// urlForm completes the errors about a URL, which must not quote any part of it.
const urlForm = "expected postgres://USER:PASSWORD@HOST:PORT/DATABASE, with special characters percent-encoded, such as %40 for @"

// CheckURL returns an error unless url is valid as Config.URL. It opens no connection. The error does not contain the URL.
func CheckURL(url string) error {
	_, err := parseURL(url)
	return err
}

// parseURL parses the URL of a database. Later errors name the user, the hosts and the database. So parseURL
// refuses the URLs in which a mistake has moved a part of the password there.
func parseURL(url string) (*pgxpool.Config, error) {
	scheme, rest, _ := strings.Cut(url, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		return nil, errors.New("the URL does not begin with postgres://; " + urlForm)
	}
	if at := strings.LastIndex(rest, "@"); at >= 0 && strings.ContainsAny(rest[:at], "@/?#") {
		return nil, errors.New("the URL has an @ that does not end the password; " + urlForm)
	}
	if beforeQuery, _, _ := strings.Cut(rest[strings.LastIndex(rest, "@")+1:], "?"); strings.Contains(beforeQuery, "=") {
		return nil, errors.New("the URL has a parameter that does not follow a ?; " + urlForm)
	}
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		// The parser's error quotes the URL, and does not hide the password in every malformed one.
		return nil, errors.New("the URL is invalid or names a file that cannot be read; " + urlForm)
	}
	return config, nil
}

// CheckPattern returns an error unless pattern is valid as an element of Config.Keep, and could match a tenant.
func CheckPattern(pattern string) error {
	_, err := path.Match(pattern, "")
	if err != nil || !strings.ContainsAny(pattern, "*?[") && !store.ValidTenant(pattern) {
		return fmt.Errorf("%q is neither the name of a tenant nor a pattern such as 'shop-*'", pattern)
	}
	return nil
}
