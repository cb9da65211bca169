package cli

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"
)

// SourceFlags holds the flags for connecting to the server that a command copies data from. They are
// not read from environment variables and have no defaults, so pemba's own key is never sent there.
type SourceFlags struct{ credentials CredentialFlags }

// SourceFlagNames lists the flags that SourceFlags.Add adds.
var SourceFlagNames = []string{"from-key-file", "from-tls", "from-tls-ca", "from-insecure"}

// Add adds the flags to cmd.
func (s *SourceFlags) Add(cmd *cobra.Command) {
	f := cmd.Flags()
	c := &s.credentials
	f.StringVar(&c.KeyFile, "from-key-file", "", "`FILE` with the key of the source")
	f.BoolVar(&c.TLS.requested, "from-tls", false, "use TLS for the source and trust the system's certificate authorities")
	f.StringVar(&c.TLS.CA, "from-tls-ca", "", "use TLS for the source and trust the certificate authorities in this `FILE`")
	f.BoolVar(&c.insecure, "from-insecure", false, "allow sending the source's key without TLS to a non-loopback address")
}

// Credentials returns the key and the TLS configuration for the source at addr, which is HOST:PORT.
// The key is empty if none was given, and the configuration is nil for plaintext.
func (s *SourceFlags) Credentials(addr string) (key string, config *tls.Config, err error) {
	c := &s.credentials
	if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
		return "", nil, fmt.Errorf("source %q: expected HOST:PORT, for example spicedb.example.com:50051", addr)
	}
	if c.KeyFile != "" {
		if c.CheckTransport("key", []string{addr}) != nil {
			return "", nil, fmt.Errorf("refusing to send the key to %s without TLS; "+
				"use --from-tls, --from-tls-ca or an https URL, or --from-insecure to send it in plaintext", addr)
		}
		key, err = c.readKey()
		if err != nil {
			return "", nil, fmt.Errorf("key of the source: %w", err)
		}
	}
	config, err = c.TLS.Config()
	return key, config, err
}

// Dial returns the gRPC source at addr, which is HOST:PORT. It uses the timeout of env, but not its
// credentials.
func (s *SourceFlags) Dial(env *Env, addr string) (*Servers, error) {
	if _, _, err := s.Credentials(addr); err != nil {
		return nil, err
	}
	return (&Env{IO: env.IO, Addrs: addr, Timeout: env.Timeout, Dialer: env.Dialer, CredentialFlags: s.credentials}).Dial()
}

// HTTPClient returns a client for the HTTP source at the URL base, and the key to send, which is
// empty if none was given. The scheme of the URL decides whether TLS is used. The client does not
// follow redirects.
func (s *SourceFlags) HTTPClient(base string) (client *http.Client, key string, err error) {
	u, err := url.Parse(base)
	if err != nil || !isPlainHTTPURL(u) {
		return nil, "", errors.New("the source must be a URL without a user and a query, for example http://openfga.example.com:8080")
	}
	s.credentials.TLS.requested = u.Scheme == "https"
	if !s.credentials.TLS.requested && s.credentials.TLS.CA != "" {
		return nil, "", errors.New("--from-tls-ca needs an https URL")
	}
	// If the URL has no port, its scheme serves as the name of the port.
	key, config, err := s.Credentials(net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)))
	// Limit the connections, because a command may read thousands of stores at the same time.
	const maxConns = 16
	return &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, key, err
}

// isPlainHTTPURL reports whether u is an http or https URL with a host, and without a user, a query or
// a fragment.
func isPlainHTTPURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Hostname() != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}
