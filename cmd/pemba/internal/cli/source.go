package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"
)

// SourceFlags holds the flags for connecting to the server that a command copies data from. They are
// not read from environment variables and have no defaults, so pemba's own key is never sent there.
type SourceFlags struct{ credentials CredentialFlags }

// Add adds the flags to cmd.
func (s *SourceFlags) Add(cmd *cobra.Command) {
	f := cmd.Flags()
	c := &s.credentials
	f.StringVar(&c.KeyFile, "from-key-file", "", "`FILE` with the key of the source")
	f.StringVar(&c.TLS.CA, "from-tls-ca", "", "use TLS for the source and trust the certificate authorities in this `FILE`")
	f.BoolVar(&c.insecure, "from-insecure", false, "allow sending the source's key without TLS to a non-loopback address")
}

// AddTLS adds --from-tls to the command of a source that has no URL.
func (s *SourceFlags) AddTLS(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.credentials.TLS.requested, "from-tls", false, "use TLS for the source and trust the system's certificate authorities")
}

// checkAddr returns an error if addr is not HOST:PORT, or if the key must not be sent there.
func (s *SourceFlags) checkAddr(addr string) error {
	if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
		return fmt.Errorf("source %q: expected HOST:PORT, for example spicedb.example.com:50051", addr)
	}
	if s.credentials.KeyFile != "" && s.credentials.CheckTransport("key", []string{addr}) != nil {
		return fmt.Errorf("refusing to send the key to %s without TLS; "+
			"use --from-tls, --from-tls-ca or an https URL, or --from-insecure to send it in plaintext", addr)
	}
	return nil
}

// Dial returns the gRPC source at addr, which is HOST:PORT. It uses the timeout of env, but not its
// credentials.
func (s *SourceFlags) Dial(env *Env, addr string) (*Servers, error) {
	if err := s.checkAddr(addr); err != nil {
		return nil, err
	}
	servers, err := (&Env{IO: env.IO, Addrs: addr, Timeout: env.Timeout, Dialer: env.Dialer, CredentialFlags: s.credentials}).Dial()
	if err != nil {
		return nil, fmt.Errorf("connect to the source: %w", err)
	}
	return servers, nil
}

// HTTPClient returns a client for the HTTP source at the URL base. The client sends the source's key
// with every request, and does not follow redirects. The scheme of the URL decides whether TLS is used.
// timeout is the value of --timeout.
func (s *SourceFlags) HTTPClient(base string, timeout time.Duration) (*http.Client, error) {
	u, err := url.Parse(base)
	if err != nil || !isPlainHTTPURL(u) {
		return nil, errors.New("the source must be a URL without a user and a query, for example http://openfga.example.com:8080")
	}
	s.credentials.TLS.requested = u.Scheme == "https"
	if !s.credentials.TLS.requested && s.credentials.TLS.CA != "" {
		return nil, errors.New("--from-tls-ca needs an https URL")
	}
	// If the URL has no port, its scheme serves as the name of the port.
	if err := s.checkAddr(net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme))); err != nil {
		return nil, err
	}
	config, err := s.credentials.TLS.Config()
	if err != nil {
		return nil, err
	}
	// Limit the connections, because a command may read thousands of stores at the same time.
	const maxConns = 16
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns}
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if s.credentials.KeyFile == "" {
		return client, nil
	}
	file, err := openKeyFile(s.credentials.KeyFile, timeout)
	if err != nil {
		return nil, fmt.Errorf("key of the source: %w", err)
	}
	client.Transport = keyTransport{transport, file}
	return client, nil
}

// isPlainHTTPURL reports whether u is an http or https URL with a host, and without a user, a query or
// a fragment.
func isPlainHTTPURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Hostname() != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}
