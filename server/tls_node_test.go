package server

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/testcerts"
)

// A node warns if peers with the same CAs and names would reject its certificate.
func TestNodeTLS_WarnsOfACertificateThatPeersWouldReject(t *testing.T) {
	ca, other := testcerts.New(t), testcerts.New(t)
	cert, key := ca.Issue("n1", 2)
	for _, c := range []struct {
		ca, names string
		// want is part of the expected log, or empty if nothing should be logged.
		want string
	}{
		{ca.File, "n1", ""},
		{ca.File, "n2", "none of --node-tls-names"},
		{other.File, "n1", "unknown authority"},
	} {
		var log bytes.Buffer
		f, err := loadNodeTLS(slog.New(slog.NewTextHandler(&log, nil)), &ClusterConfig{TLSCert: cert, TLSKey: key, TLSCA: c.ca, TLSNames: []string{c.names}})
		if err != nil || f.current() == nil {
			t.Fatal(err)
		}
		if got := log.String(); (got != "") != (c.want != "") || !strings.Contains(got, c.want) {
			t.Errorf("names %s: %q, want %q", c.names, got, c.want)
		}
	}
}
