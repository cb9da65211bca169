package pgconnect

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

const (
	// DefaultPoolSize is the number of connections in a Pool, unless the URL has pool_max_conns.
	DefaultPoolSize = 8
	// minPoolSize is the smallest allowed pool. It leaves two connections for urgent statements while a slow
	// statement runs.
	minPoolSize = 3
)

// urlForm is appended to errors about a malformed URL. It shows the expected form, because errors must not
// quote the URL itself.
const urlForm = "expected postgres://USER:PASSWORD@HOST:PORT/DATABASE, with special characters percent-encoded, such as %40 for @"

// These are the parameters that a URL may have. The driver handles driverParameters itself, and passes
// serverSettings to the server.
var (
	driverParameters = []string{
		"host", "port", "dbname", "user", "password", "passfile", "service", "servicefile", "connect_timeout", "target_session_attrs", "pool_max_conns",
		"sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword", "sslcertmode", "sslsni", "sslnegotiation", "channel_binding", "require_auth",
		"min_protocol_version", "max_protocol_version", "options",
	}
	serverSettings = []string{"application_name", "role", "search_path", "statement_timeout", "synchronous_commit", "timezone"}
)

// A parsedURL holds the settings from a database URL, including any certificate and password files that it
// refers to.
type parsedURL struct {
	config   *pgx.ConnConfig
	poolSize int
}

// parse parses and validates a URL. It rejects URLs whose password may be incorrectly escaped. Part of such a
// password could be mistaken for the user, host or database name, and then leak into error messages.
func (c *Config) parse(text string) (parsedURL, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	if scheme != "postgres" && scheme != "postgresql" {
		return parsedURL{}, errors.New("the URL does not begin with postgres://; " + urlForm)
	}
	at := strings.LastIndex(rest, "@")
	if at >= 0 && strings.ContainsAny(rest[:at], "@/?#") {
		return parsedURL{}, errors.New("the URL has an @ that does not end the password; " + urlForm)
	}
	beforeQuery, query, _ := strings.Cut(rest[at+1:], "?")
	if strings.Contains(beforeQuery, "=") {
		return parsedURL{}, errors.New("the URL has a parameter that does not follow a ?; " + urlForm)
	}

	parameters, queryErr := url.ParseQuery(strings.ReplaceAll(query, ";", "%3B"))
	config, err := pgx.ParseConfig(text)
	if err != nil || queryErr != nil {
		// Discard the parser's error. It quotes the URL, and does not always mask the password if the URL is
		// malformed.
		return parsedURL{}, errors.New("the URL is invalid or names a file that cannot be read; " + urlForm)
	}

	if err := c.checkParameters(parameters); err != nil {
		return parsedURL{}, err
	}
	if err := c.checkOptions(config.RuntimeParams["options"]); err != nil {
		return parsedURL{}, err
	}
	if err := checkTLSFiles(parameters, config); err != nil {
		return parsedURL{}, err
	}

	size, err := c.poolSize(parameters)
	delete(config.RuntimeParams, "pool_max_conns")
	if c.Schema != "" {
		// Drop search_path, which PgBouncer would reject. It is not needed, because all table names are
		// qualified.
		delete(config.RuntimeParams, "search_path")
	}
	return parsedURL{config: config, poolSize: size}, err
}

// checkParameters returns an error if a parameter of the URL would have no effect.
func (c *Config) checkParameters(parameters url.Values) error {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if !slices.Contains(driverParameters, name) {
			if err := c.checkSetting(name, parameters.Get(name)); err != nil {
				return err
			}
		}
		if len(parameters[name]) > 1 {
			return fmt.Errorf("the URL has %s more than once; remove all but one", name)
		}
	}
	if want := parameters.Get("target_session_attrs"); !c.AcceptsStandby && !slices.Contains([]string{"", "read-write", "primary"}, want) {
		return errors.New("target_session_attrs in the URL would have no effect, because pemba needs the primary; remove it")
	}
	return nil
}

// checkOptions applies checkSetting to the parameter "options", which has the form "-c NAME=VALUE --NAME=VALUE".
func (c *Config) checkOptions(options string) error {
	for _, word := range strings.Fields(strings.ReplaceAll(options, `\ `, "")) {
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(word, "--"), "-c"), "=")
		// The proxies of Neon and Supabase use these options for routing.
		if name == "" || name == "endpoint" || name == "reference" {
			continue
		}
		if err := c.checkSetting(strings.ReplaceAll(name, "-", "_"), value); err != nil {
			return err
		}
	}
	return nil
}

// knownName matches the parameter names that are safe to quote in errors. An unknown name could really be
// part of a password that contains an unescaped &.
var knownName = regexp.MustCompile(`^(pool_|ssl|keepalives|krb|gss|tcp_|default_|client_|load_balance_|pgbouncer$|\w+_(timeout|capacity)$)\w*$`)

// checkSetting returns an error unless the URL is allowed to pass this setting to the server.
func (c *Config) checkSetting(name, value string) error {
	namesSchema := slices.Contains([]string{"search_path", "schema", "currentschema"}, strings.ToLower(name))
	switch {
	case namesSchema && c.Schema != "" && (name != "search_path" || value != c.Schema):
		return fmt.Errorf("%s in the URL would have no effect, because the tables are in the schema %q; remove it, and choose the schema with --database-schema",
			name, c.Schema)
	case slices.Contains(serverSettings, strings.ToLower(name)):
		return nil
	case namesSchema || knownName.MatchString(name):
		return fmt.Errorf("pemba does not use %s in the URL; remove it, and change the server's settings with ALTER ROLE", name)
	}
	return errors.New("the URL has a parameter or an option that pemba does not use; it accepts only " +
		strings.Join(slices.Concat(driverParameters, serverSettings), ", "))
}

// checkTLSFiles returns an error if the URL names a certificate that its sslmode ignores.
func checkTLSFiles(parameters url.Values, config *pgx.ConnConfig) error {
	usesTLS, verifies := false, false
	for _, a := range attemptsOf(config) {
		if t := a.TLSConfig; t != nil {
			usesTLS = true
			verifies = verifies || !t.InsecureSkipVerify || t.VerifyPeerCertificate != nil || t.VerifyConnection != nil
		}
	}
	switch {
	case parameters.Get("sslrootcert") != "" && !verifies:
		return errors.New("sslrootcert in the URL would have no effect, because the server's certificate is not verified; set sslmode=verify-full")
	case parameters.Get("sslcert") != "" && !usesTLS:
		return errors.New("sslcert in the URL would have no effect without TLS; set sslmode=verify-full")
	}
	return nil
}

// poolSize returns the value of pool_max_conns, or its default.
func (c *Config) poolSize(parameters url.Values) (int, error) {
	if !parameters.Has("pool_max_conns") {
		return DefaultPoolSize, nil
	}
	if !c.HasPool {
		return 0, errors.New("pool_max_conns in the URL would have no effect, because only nodes have a pool of connections; remove it")
	}
	size, err := strconv.Atoi(parameters.Get("pool_max_conns"))
	if err != nil || size < minPoolSize {
		return 0, fmt.Errorf("pool_max_conns in the URL must be a number of at least %d", minPoolSize)
	}
	return size, nil
}
