package server

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// defaultPorts maps each allowed scheme to its default port.
var defaultPorts = map[string]string{"http": "80", "https": "443"}

// parsePublicURL parses Config.PublicURL and normalizes it as browsers do: the host is in lower case
// and a default port is omitted. It also removes a final slash. It returns nil if text is empty.
func parsePublicURL(text string) (*url.URL, error) {
	if text == "" {
		return nil, nil
	}
	u, err := url.Parse(text)
	if err == nil {
		_, err = strconv.ParseUint(cmp.Or(u.Port(), defaultPorts[u.Scheme]), 10, 16)
	}
	if err != nil || defaultPorts[u.Scheme] == "" || u.Hostname() == "" || u.Port() == "0" || u.User != nil || strings.ContainsAny(text, "?#*") {
		// Do not include the URL in the error, because it may contain a password.
		return nil, errors.New("--public-url: expected http[s]://HOST[:PORT][/PATH], for example https://pemba.example.com")
	}
	host := strings.TrimSuffix(strings.TrimSuffix(u.Host, ":"), ":"+defaultPorts[u.Scheme])
	return &url.URL{Scheme: u.Scheme, Host: strings.ToLower(host), Path: strings.TrimRight(u.Path, "/")}, nil
}

// publicURL returns the parsed PublicURL, or nil if none is set. The URL must be valid.
func (c *Config) publicURL() *url.URL {
	u, _ := parsePublicURL(c.PublicURL)
	return u
}

// publicAddr returns the HOST:PORT of Config.PublicURL, or "" if none is set.
func (s *Server) publicAddr() string {
	if u := s.config.publicURL(); u != nil {
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPorts[u.Scheme]))
	}
	return ""
}
