package cli

import (
	"testing"
)

func TestCredentials_TheKeyIsNotSentInPlaintext(t *testing.T) {
	for _, c := range []struct {
		addr string
		o    CredentialFlags
		fine bool
	}{
		{"192.0.2.1:1", CredentialFlags{Key: "k"}, false},
		{"192.0.2.1:1", CredentialFlags{Key: "k", insecure: true}, true},
		{"192.0.2.1:1", CredentialFlags{Key: "k", TLS: TLSFlags{requested: true}}, true},
		{"192.0.2.1:1", CredentialFlags{}, true},
		{"localhost:1", CredentialFlags{Key: "k"}, true},
		{"127.0.0.1:1", CredentialFlags{Key: "two words"}, false},
		{"127.0.0.1:1", CredentialFlags{Key: "k", keyGiven: true, KeyFile: "f"}, false},
		{"127.0.0.1:1", CredentialFlags{KeyFile: "no-such-file"}, false},
		{"127.0.0.1:1", CredentialFlags{TLS: TLSFlags{Cert: "c"}}, false},
	} {
		if _, err := c.o.dialOptions([]string{"127.0.0.1:2", c.addr}, 0); (err == nil) != c.fine {
			t.Errorf("%s %+v: %v", c.addr, c.o, err)
		}
	}
}
