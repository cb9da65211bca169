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

// SourceFlags say how to connect to the server that a command copies from. They have no variables
// and no defaults, so pemba's own key is never sent there.
type SourceFlags struct{ credentials CredentialFlags }

// SourceFlagNames are the names of the SourceFlags.
var SourceFlagNames = []string{"from-key-file", "from-tls", "from-tls-ca", "from-insecure"}

// Add adds the flags.
func (o *SourceFlags) Add(cmd *cobra.Command) {
	f, c := cmd.Flags(), &o.credentials
	f.StringVar(&c.KeyFile, "from-key-file", "", "`FILE` with the key of the source")
	f.BoolVar(&c.TLS.use, "from-tls", false, "use TLS for the source and trust the system's certificate authorities")
	f.StringVar(&c.TLS.CA, "from-tls-ca", "", "use TLS for the source and trust the certificate authorities in this `FILE`")
	f.BoolVar(&c.insecure, "from-insecure", false, "allow sending the source's key without TLS to a non-loopback address")
}

// Credentials returns the key for the source at HOST:PORT, "" = none, and its TLS configuration, nil =
// plaintext.
func (o *SourceFlags) Credentials(addr string) (key string, config *tls.Config, err error) {
	c := &o.credentials
	if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
		return "", nil, fmt.Errorf("source %q: expected HOST:PORT, for example spicedb.example.com:50051", addr)
	}
	if c.KeyFile != "" {
		if c.CheckTransport("key", []string{addr}) != nil {
			return "", nil, fmt.Errorf("refusing to send the key to %s without TLS; use --from-tls, --from-tls-ca or an https URL, or --from-insecure to send it in plaintext", addr)
		}
		if key, err = c.readKey(); err != nil {
			return "", nil, fmt.Errorf("key of the source: %w", err)
		}
	}
	config, err = c.TLS.Config()
	return key, config, err
}

// Dial returns the gRPC server at HOST:PORT, with the timeout of env.
func (o *SourceFlags) Dial(env *Env, addr string) (*Servers, error) {
	if _, _, err := o.Credentials(addr); err != nil {
		return nil, err
	}
	return (&Env{IO: env.IO, Addrs: addr, Timeout: env.Timeout, Dialer: env.Dialer, CredentialFlags: o.credentials}).Dial()
}

// HTTPClient returns a client for the HTTP server at a URL, whose scheme says whether to use TLS, and
// its key, "" = none. The client follows no redirects.
func (o *SourceFlags) HTTPClient(base string) (client *http.Client, key string, err error) {
	u, err := url.Parse(base)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, "", errors.New("the source must be a URL without a user and a query, for example http://openfga.example.com:8080")
	}
	if o.credentials.TLS.use = u.Scheme == "https"; !o.credentials.TLS.use && o.credentials.TLS.CA != "" {
		return nil, "", errors.New("--from-tls-ca needs an https URL")
	}
	key, config, err := o.Credentials(net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), u.Scheme)))
	const maxConns = 16 // also with thousands of stores
	return &http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, key, err
}
