package server

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestConfig_IssuersAreHosts(t *testing.T) {
	for host, isValid := range map[string]bool{
		"localhost": true, "10.0.0.1": true, "::1": true, "localhost:8080": true, "[::1]:8080": true,
		"http://localhost": false, "localhost:": false, ":8080": false, "localhost:80/realms": false, "localhost/realms": false,
	} {
		config := Config{IAM: IAMConfig{MasterKeyFile: "m", PrivateIssuers: []string{host}}}.withDefaults()
		if err := config.validate(); (err == nil) != isValid {
			t.Errorf("%s: %v", host, err)
		}
	}
}

func TestConfig_MemoryLimitNeedsAUnit(t *testing.T) {
	for limit, isValid := range map[int64]bool{0: true, 4 << 30: true, 4: false, 4096: false, -1: false} {
		config := Config{MemoryLimit: limit}.withDefaults()
		if err := config.validate(); (err == nil) != isValid {
			t.Errorf("%d: %v", limit, err)
		}
	}
}

func TestConfig_OriginsAreNamed(t *testing.T) {
	for origin, isValid := range map[string]bool{
		"https://app.example.com": true, "http://localhost:5173": true,
		"*": false, "https://*.example.com": false, "app.example.com": false, "https://app.example.com/": false, "null": false,
	} {
		config := Config{CORSAllowedOrigins: []string{origin}}.withDefaults()
		if err := config.validate(); (err == nil) != isValid {
			t.Errorf("%s: %v", origin, err)
		}
	}
}

func TestConfig_RequiresAuthenticationUnlessDisabled(t *testing.T) {
	for _, c := range []struct {
		host string
		c    Config
		// want is part of the expected error, or empty if no error is expected.
		want string
	}{
		{"127.0.0.1", Config{}, ""},
		{"0.0.0.0", Config{}, "TLS is required on non-loopback addresses"},
		{"0.0.0.0", Config{AllowUnauthenticated: true}, "TLS is required on non-loopback addresses"},
		{"0.0.0.0", Config{KeysFile: "k"}, "TLS is required on non-loopback addresses"},
		{"0.0.0.0", Config{AllowPlaintext: true}, "authentication is required"},
		{"0.0.0.0", Config{TLSCert: "c", TLSKey: "k"}, "authentication is required"},
		{"0.0.0.0", Config{TLSCert: "c", TLSKey: "k", KeysFile: "k"}, ""},
		{"0.0.0.0", Config{TLSCert: "c", TLSKey: "k", TLSClientCA: "a"}, ""},
		{"0.0.0.0", Config{TLSCert: "c", TLSKey: "k", AllowUnauthenticated: true}, ""},
		{"0.0.0.0", Config{AllowPlaintext: true, AllowUnauthenticated: true}, ""},
		{"0.0.0.0", Config{AllowPlaintext: true, KeysFile: "k"}, ""},
		{"127.0.0.1", Config{TrustedProxies: []string{"127.0.0.1"}}, "authentication is required behind a proxy"},
		{"127.0.0.1", Config{TrustedProxies: []string{"127.0.0.1"}, KeysFile: "k"}, ""},
		{"127.0.0.1", Config{TrustedProxies: []string{"127.0.0.1"}, AllowUnauthenticated: true}, ""},
		{"127.0.0.1", Config{PublicURL: "https://other.host"}, "--public-url: authentication is required behind a proxy"},
		{"127.0.0.1", Config{PublicURL: "https://other.host", KeysFile: "k"}, ""},
		{"127.0.0.1", Config{PublicURL: "https://other.host", AllowUnauthenticated: true}, ""},
		{"127.0.0.1", Config{PublicURL: "http://localhost:8080"}, ""},
		{"127.0.0.1", Config{PublicURL: "http://[::1]:8080"}, ""},
		{"127.0.0.1", Config{TLSCert: "c"}, "must be used together"},
		{"127.0.0.1", Config{TLSClientCA: "c"}, "requires --tls-cert"},
		{"127.0.0.1", Config{Cluster: ClusterConfig{JoinTLSCA: "a"}}, "requires --tls-cert"},
		{"127.0.0.1", Config{AllowUnauthenticated: true, KeysFile: "k"}, "use only one of them"},
	} {
		err := c.c.validateAccess(c.host)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s %+v: %v", c.host, c.c, err)
		}
	}
}

// The node port accepts any write from any process that reaches it. So if clients must
// authenticate, the node port needs TLS even on loopback.
func TestConfig_PlaintextNodePortDoesNotBypassAuthentication(t *testing.T) {
	const port = "127.0.0.1:1"
	tls := ClusterConfig{RaftAddr: port, TLSCert: "c", TLSKey: "k", TLSCA: "a", TLSNames: []string{"n"}}
	keys := Config{KeysFile: "k"}
	certificates := Config{TLSCert: "c", TLSKey: "k", TLSClientCA: "a"}
	for _, c := range []struct {
		name   string
		access Config
		// masterKey is the name of a master key file, and keyText is the master key itself.
		masterKey string
		keyText   string
		node      ClusterConfig
		rejected  bool
	}{
		{name: "open to this machine", node: ClusterConfig{RaftAddr: port}},
		{name: "keys, no node port", access: keys},
		{name: "master key, no node port", masterKey: "m"},
		{name: "keys", access: keys, node: ClusterConfig{RaftAddr: port}, rejected: true},
		{name: "client certificates", access: certificates, node: ClusterConfig{RaftAddr: port}, rejected: true},
		{name: "master key", masterKey: "m", node: ClusterConfig{RaftAddr: port}, rejected: true},
		{name: "master key without a file", keyText: "m", node: ClusterConfig{RaftAddr: port}, rejected: true},
		{name: "keys, TLS between nodes", access: keys, masterKey: "m", node: tls},
		{name: "keys, allowed by name", access: keys, masterKey: "m", node: ClusterConfig{RaftAddr: port, AllowPlaintext: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			config := c.access.withDefaults()
			config.Cluster, config.IAM = c.node, IAMConfig{MasterKeyFile: c.masterKey, MasterKey: c.keyText}
			err := config.validate()
			if (err != nil) != c.rejected || (err != nil && !strings.Contains(err.Error(), "--allow-node-plaintext")) {
				t.Errorf("got %v, want refused %v", err, c.rejected)
			}
		})
	}
}

func TestConfig_RejectsPlaintextOffLoopback(t *testing.T) {
	for addr, fine := range map[string]bool{
		"127.0.0.1:1": true, "127.9.9.9:1": true, "[::1]:1": true, "localhost:1": true,
		"0.0.0.0:1": false, ":1": false, "[::]:1": false, "192.0.2.1:1": false, "example.com:1": false, "127.0.0.1": false,
	} {
		c := Config{Addr: addr}.withDefaults()
		if err := c.validate(); (err == nil) != fine {
			t.Errorf("%s: %v", addr, err)
		}
		c.AllowPlaintext, c.AllowUnauthenticated = true, true
		if err := c.validate(); err != nil && addr != "127.0.0.1" {
			t.Errorf("%s --allow-plaintext --allow-unauthenticated: %v", addr, err)
		}
	}
}

// A name without dots can look like a key in base64.
func TestIAMConfig_ReadsAFileWhoseNameCouldBeAKey(t *testing.T) {
	t.Chdir(t.TempDir())
	name := strings.Repeat("A", 43)
	c := IAMConfig{MasterKeyFile: name}
	if _, _, err := c.loadKeys(); err == nil || strings.Contains(err.Error(), name) {
		t.Errorf("without the file: %v", err)
	}
	harness.WriteFile(t, name, name)
	if key, _, err := c.loadKeys(); key == nil || err != nil {
		t.Errorf("with the file: %v", err)
	}
}
