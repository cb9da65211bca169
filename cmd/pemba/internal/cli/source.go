package cli

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"
)

// SourceFlags holds the flags for connecting to another server than pemba, such as one that a command copies
// data from. They are not read from environment variables and have no defaults, so pemba's own key is never sent there.
type SourceFlags struct {
	credentials CredentialFlags

	// prefix begins the names of the flags, and noun is what messages call the server.
	prefix, noun string
}

// Add adds the flags for the source of a copy to cmd. Their names begin with --from.
func (s *SourceFlags) Add(cmd *cobra.Command) { s.AddAs(cmd, "from", "source") }

// AddAs adds the flags to cmd, with names such as --PREFIX-key-file. noun is what their help and errors call the server.
func (s *SourceFlags) AddAs(cmd *cobra.Command, prefix, noun string) {
	s.prefix = prefix
	s.noun = noun
	f := cmd.Flags()
	c := &s.credentials
	f.StringVar(&c.KeyFile, prefix+"-key-file", "", "`FILE` with the key of the "+noun)
	f.StringVar(&c.TLS.CA, prefix+"-tls-ca", "", "use TLS for the "+noun+" and trust the certificate authorities in this `FILE`")
	f.BoolVar(&c.insecure, prefix+"-insecure", false, "allow sending the "+noun+"'s key without TLS to a non-loopback address")
}

// AddTLS adds a flag such as --from-tls to the command of a source that has no URL. It must follow Add or AddAs.
func (s *SourceFlags) AddTLS(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.credentials.TLS.requested, s.prefix+"-tls", false, "use TLS for the "+s.noun+" and trust the system's certificate authorities")
}

// checkAddr returns an error if addr is not HOST:PORT, or if the key must not be sent there.
func (s *SourceFlags) checkAddr(addr string) error {
	if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
		return fmt.Errorf("%s %q: expected HOST:PORT, for example spicedb.example.com:50051", s.noun, addr)
	}
	if s.credentials.KeyFile != "" && s.credentials.CheckTransport("key", []string{addr}) != nil {
		return fmt.Errorf("refusing to send the key to %s without TLS; "+
			"use --%[2]s-tls, --%[2]s-tls-ca or an https URL, or --%[2]s-insecure to send it in plaintext", addr, s.prefix)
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
		return nil, fmt.Errorf("connect to the %s: %w", s.noun, err)
	}
	return servers, nil
}

// HTTPClient returns a client for the HTTP source at the URL base, with at most maxConns connections. The client sends
// the source's key with every request, and does not follow redirects. The scheme of the URL decides whether TLS is used.
// It uses the timeout of env, but not its credentials.
func (s *SourceFlags) HTTPClient(env *Env, base string, maxConns int) (*http.Client, error) {
	u, err := url.Parse(base)
	if err != nil || !isPlainHTTPURL(u) {
		return nil, fmt.Errorf("the %s must be a URL without a user and a query, for example http://openfga.example.com:8080", s.noun)
	}
	if u.Scheme != "https" && s.credentials.TLS.isEnabled() {
		return nil, fmt.Errorf("a flag such as --%s-tls-ca needs an https URL", s.prefix)
	}
	s.credentials.TLS.requested = u.Scheme == "https"
	// If the URL has no port, its scheme serves as the name of the port.
	if err := s.checkAddr(net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme))); err != nil {
		return nil, err
	}
	client, err := s.credentials.httpClient(&http.Transport{Proxy: http.ProxyFromEnvironment}, env.Timeout, maxConns)
	if err != nil {
		return nil, fmt.Errorf("connect to the %s: %w", s.noun, err)
	}
	return client, nil
}

// isPlainHTTPURL reports whether u is an http or https URL with a host, and without a user, a query or
// a fragment.
func isPlainHTTPURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Hostname() != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}
