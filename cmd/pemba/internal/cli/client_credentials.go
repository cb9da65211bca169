package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/internal/clienttls"
	"github.com/pemba-authz/pemba/internal/system"
)

// CredentialFlags holds the flags that say how a client authenticates and how it verifies servers.
type CredentialFlags struct {
	Key, KeyFile string
	TLS          TLSFlags
	insecure     bool

	// keyGiven is true if Key was set on the command line rather than by an environment variable.
	keyGiven bool
}

func (c *CredentialFlags) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&c.Key, "key", "", "`KEY` for the server; other users of this machine can see it here, so prefer --key-file or the variable")
	f.StringVar(&c.KeyFile, "key-file", "", "`FILE` with the key")
	MarkConnectionFlags(cmd, "key", "key-file")
	c.AddTLSFlags(cmd)
	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		c.keyGiven = f.Changed("key")
		if err := previousPreRun(cmd, args); err != nil {
			return err
		}
		if c.keyGiven && !f.Changed("key-file") {
			// The --key flag overrides a key file that was set by an environment variable.
			c.KeyFile = ""
		}
		return nil
	}
}

// AddTLSFlags adds the flags for TLS and --insecure, but not the flags for the key.
func (c *CredentialFlags) AddTLSFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&c.TLS.requested, "tls", false, "use TLS and trust the system's CAs")
	f.StringVar(&c.TLS.CA, "tls-ca", "", "use TLS and trust the CAs in this `FILE`")
	f.StringVar(&c.TLS.Cert, "tls-client-cert", "", "`FILE` with the client certificate")
	f.StringVar(&c.TLS.Key, "tls-client-key", "", "`FILE` with the client certificate's private key")
	f.BoolVar(&c.insecure, "insecure", false, "allow sending the key without TLS to a non-loopback address")
	MarkConnectionFlags(cmd, "tls", "tls-ca", "tls-client-cert", "tls-client-key", "insecure")
}

// dialOptions returns the gRPC options for TLS and authentication. It fails if the key would be sent
// insecurely to any of the addresses (see CheckTransport). Pass the value of --timeout as the timeout.
func (c *CredentialFlags) dialOptions(addrs []string, timeout time.Duration) ([]grpc.DialOption, error) {
	keyOptions, err := c.keyOptions(timeout)
	if err != nil {
		return nil, err
	}
	loader, err := c.TLS.Load()
	if err != nil {
		return nil, err
	}
	transport := insecure.NewCredentials()
	if loader != nil {
		transport = loader.Credentials()
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(transport), grpc.WithUserAgent(UserAgent())}
	if len(keyOptions) == 0 {
		return options, nil
	}
	if err := c.CheckTransport("key", addrs); err != nil {
		return nil, err
	}
	return append(options, keyOptions...), nil
}

// httpClient returns an HTTP client that sends the key with every request and does not follow redirects. The
// client uses the given transport, which httpClient limits to maxConns connections. Pass the value of
// --timeout as the timeout. The caller must call CheckTransport first.
func (c *CredentialFlags) httpClient(base *http.Transport, timeout time.Duration, maxConns int) (*http.Client, error) {
	base.MaxConnsPerHost = maxConns
	base.MaxIdleConnsPerHost = maxConns
	loader, err := c.TLS.Load()
	if err != nil {
		return nil, err
	}
	var transport clienttls.Transport = base
	if loader != nil {
		transport = loader.Transport(base)
	}
	transport = userAgentTransport{transport}
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	switch key := strings.TrimSpace(c.Key); {
	case c.KeyFile != "":
		file, err := openKeyFile(c.KeyFile, timeout)
		client.Transport = keyTransport{transport, file}
		return client, err
	case key != "":
		client.Transport = bearerTransport{transport, key}
	}
	return client, nil
}

// CheckTransport returns an error if credentials would be sent in plaintext to a non-loopback address. The
// --insecure flag disables the check. The secret argument names the kind of credential in the error message.
func (c *CredentialFlags) CheckTransport(secret string, addrs []string) error {
	for _, addr := range addrs {
		host, _, _ := net.SplitHostPort(addr)
		if !c.TLS.isEnabled() && !c.insecure && !system.IsLoopback(host) {
			return fmt.Errorf("refusing to send the %s to %s without TLS; use --tls or --tls-ca, or --insecure to send it in plaintext", secret, addr)
		}
	}
	return nil
}

// keyOptions returns the gRPC options that send the key, or none if there is no key. A key file takes
// precedence over a key in an environment variable.
func (c *CredentialFlags) keyOptions(timeout time.Duration) ([]grpc.DialOption, error) {
	if c.KeyFile == "" {
		key, err := CheckKey("the key", strings.TrimSpace(c.Key))
		if err != nil || key == "" {
			return nil, err
		}
		return []grpc.DialOption{grpc.WithPerRPCCredentials(Bearer(key))}, nil
	}
	if c.keyGiven {
		return nil, errors.New("use only one of --key and --key-file")
	}
	file, err := openKeyFile(c.KeyFile, timeout)
	if err != nil {
		return nil, err
	}
	return file.dialOptions(), nil
}

// CheckKey validates that a key can be sent in a header, and returns the key. Only printable ASCII without
// spaces is allowed, since other content usually means that the wrong file was read. The error names the
// key's source and never contains the key itself.
func CheckKey(source, key string) (string, error) {
	for _, c := range []byte(key) {
		if c <= ' ' || c > '~' {
			return "", fmt.Errorf("%s contains spaces or other characters that a key cannot have; \"pemba key create\" creates a valid key", source)
		}
	}
	return key, nil
}

// A Bearer is a gRPC credential that sends a key or token with each call. It does not require TLS,
// so call CheckTransport before using it.
type Bearer string

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (b Bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (Bearer) RequireTransportSecurity() bool { return false }

// TLSFlags holds the flags that configure TLS for a client.
type TLSFlags struct {
	// requested is the value of --tls, which enables TLS even without any certificate files.
	requested bool

	// CA is the file with the CA certificates to trust. If it is empty, the system's CAs are trusted.
	CA string

	// Cert and Key are the files with the client certificate and its private key.
	Cert, Key string
}

// isEnabled reports whether connections use TLS.
func (f TLSFlags) isEnabled() bool { return f.requested || f.CA != "" || f.Cert != "" }

// Load reads the certificate files and returns a loader that supplies the TLS configuration. It returns nil
// if TLS is not enabled.
func (f TLSFlags) Load() (*clienttls.Loader, error) {
	if (f.Cert == "") != (f.Key == "") {
		return nil, errors.New("--tls-client-cert and --tls-client-key must be used together")
	}
	if !f.isEnabled() {
		return nil, nil
	}
	return clienttls.Load(clienttls.Files{CA: f.CA, Cert: f.Cert, Key: f.Key})
}
