package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/internal/system"
)

// CredentialFlags holds the flags that say how a client authenticates and how it verifies servers.
type CredentialFlags struct {
	Key, KeyFile string
	TLS          TLSFlags
	insecure     bool

	// keyGiven is set if Key comes from the command line and not from an environment variable.
	keyGiven bool
}

func (o *CredentialFlags) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.Key, "key", "", "`KEY` for the server; other users of this machine can see it here, so prefer --key-file or the variable")
	f.StringVar(&o.KeyFile, "key-file", "", "`FILE` with the key")
	MarkConnectionFlags(cmd, "key", "key-file")
	o.AddTLSFlags(cmd)
	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		o.keyGiven = f.Changed("key")
		if err := previousPreRun(cmd, args); err != nil {
			return err
		}
		if o.keyGiven && !f.Changed("key-file") {
			// The flag --key overrides a key file that an environment variable names.
			o.KeyFile = ""
		}
		return nil
	}
}

// AddTLSFlags adds the flags for TLS and --insecure, but not the flags for the key.
func (o *CredentialFlags) AddTLSFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&o.TLS.requested, "tls", false, "use TLS and trust the system's certificate authorities")
	f.StringVar(&o.TLS.CA, "tls-ca", "", "use TLS and trust the certificate authorities in this `FILE`")
	f.StringVar(&o.TLS.Cert, "tls-cert", "", "`FILE` with the client certificate")
	f.StringVar(&o.TLS.Key, "tls-key", "", "`FILE` with the private key of the client certificate")
	f.BoolVar(&o.insecure, "insecure", false, "allow sending the key without TLS to a non-loopback address")
	MarkConnectionFlags(cmd, "tls", "tls-ca", "tls-cert", "tls-key", "insecure")
}

// dialOptions returns the gRPC options for TLS and the key. It fails if the key would be sent to one
// of addrs in plaintext, as CheckTransport describes.
func (o *CredentialFlags) dialOptions(addrs []string) ([]grpc.DialOption, error) {
	key, err := o.readKey()
	if err != nil {
		return nil, err
	}
	config, err := o.TLS.Config()
	if err != nil {
		return nil, err
	}
	transport := insecure.NewCredentials()
	if config != nil {
		transport = credentials.NewTLS(config)
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(transport)}
	if key == "" {
		return options, nil
	}
	if err := o.CheckTransport("key", addrs); err != nil {
		return nil, err
	}
	return append(options, grpc.WithPerRPCCredentials(Bearer(key))), nil
}

// CheckTransport returns an error if a secret would be sent in plaintext to an address that is not
// loopback, unless --insecure allows it. secret names the kind of secret for the message.
func (o *CredentialFlags) CheckTransport(secret string, addrs []string) error {
	for _, addr := range addrs {
		host, _, _ := net.SplitHostPort(addr)
		if !o.TLS.isEnabled() && !o.insecure && !system.IsLoopback(host) {
			return fmt.Errorf("refusing to send the %s to %s without TLS; use --tls or --tls-ca, or --insecure to send it in plaintext", secret, addr)
		}
	}
	return nil
}

// readKey returns the key, or "" if there is none. A key file takes precedence over a key in an
// environment variable.
func (o *CredentialFlags) readKey() (string, error) {
	if o.KeyFile == "" {
		return CheckKey("the key", strings.TrimSpace(o.Key))
	}
	if o.keyGiven {
		return "", errors.New("use only one of --key and --key-file")
	}
	data, err := system.ReadFile(o.KeyFile)
	if err != nil {
		return "", err
	}
	key := strings.TrimSpace(string(data))
	if key == "" {
		return "", fmt.Errorf("--key-file %s is empty", o.KeyFile)
	}
	return CheckKey(o.KeyFile, key)
}

// CheckKey returns key if it can be sent in a header. It refuses spaces and other characters that
// are not printable ASCII, such as the newlines of a wrong file. source names the origin of the key in
// the error, which never contains the key itself.
func CheckKey(source, key string) (string, error) {
	for _, c := range []byte(key) {
		if c <= ' ' || c > '~' {
			return "", fmt.Errorf("%s contains spaces or other characters that a key cannot have; \"pemba key create\" creates a valid key", source)
		}
	}
	return key, nil
}

// A Bearer is a gRPC credential that sends a key or token with each call. It does not insist on TLS,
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
	// requested is the value of --tls, which enables TLS even if no file is given.
	requested bool

	// CA names the file with the authorities to trust. If it is empty, the system's are trusted.
	CA string

	// Cert and Key name the files of the client's certificate.
	Cert, Key string
}

// isEnabled reports whether connections use TLS.
func (c TLSFlags) isEnabled() bool { return c.requested || c.CA != "" || c.Cert != "" }

// Config reads the files and returns the TLS configuration. It returns nil if TLS is not enabled.
func (c TLSFlags) Config() (*tls.Config, error) {
	if (c.Cert == "") != (c.Key == "") {
		return nil, errors.New("--tls-cert and --tls-key must be used together")
	}
	if !c.isEnabled() {
		return nil, nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		pem, err := system.ReadFile(c.CA)
		if err != nil {
			return nil, err
		}
		config.RootCAs, err = system.ParseAuthorities(pem, c.CA)
		if err != nil {
			return nil, err
		}
	}
	if c.Cert != "" {
		cert, err := system.ReadFile(c.Cert)
		if err != nil {
			return nil, err
		}
		key, err := system.ReadFile(c.Key)
		if err != nil {
			return nil, err
		}
		pair, err := system.ParseCertificate(cert, key, c.Cert, c.Key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
