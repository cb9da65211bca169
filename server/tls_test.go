package server

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/internal/system"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// serialAt is the serial number of the certificate that a server shows.
func serialAt(t *testing.T, addr string, config *tls.Config) int64 {
	t.Helper()
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", addr, config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].SerialNumber.Int64()
}

func TestTLS_FollowsItsFilesAndKeepsThemWhenTheyBreak(t *testing.T) {
	ca := testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	var log bytes.Buffer
	f, err := loadTLS(slog.New(slog.NewTextHandler(&log, nil)), cert, key, "")
	if err != nil {
		t.Fatal(err)
	}

	listener, err := tls.Listen("tcp", "127.0.0.1:0", tlsConfig(f))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_ = conn.(*tls.Conn).Handshake()
				_, _ = io.Copy(io.Discard, conn)
			}()
		}
	}()

	read := func(file string) []byte {
		t.Helper()
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	pool, err := system.ParseCAs(read(ca.File), ca.File)
	if err != nil {
		t.Fatal(err)
	}
	client := &tls.Config{RootCAs: pool, NextProtos: []string{"h2"}}

	expect := func(when string, serial int64, logged int) {
		t.Helper()
		f.check(true)
		f.check(true) // says nothing new
		if got := serialAt(t, listener.Addr().String(), client); got != serial {
			t.Errorf("%s: certificate %d is shown, want %d", when, got, serial)
		}
		if n := strings.Count(log.String(), "cannot be loaded"); n != logged {
			t.Errorf("%s: %d complaints, want %d:\n%s", when, n, logged, &log)
		}
	}
	expect("at first", 2, 0)

	old := read(key)
	ca.Issue("server", 3)
	renewed := read(key)
	if err := os.WriteFile(key, old, 0o600); err != nil {
		t.Fatal(err)
	}
	expect("with the old key", 2, 1)

	if err := os.WriteFile(key, renewed, 0o600); err != nil {
		t.Fatal(err)
	}
	expect("renewed", 3, 1)

	harness.WriteFile(t, cert, "nonsense")
	expect("overwritten", 3, 2)
	if err := os.Remove(cert); err != nil {
		t.Fatal(err)
	}
	expect("removed", 3, 3)

	ca.Issue("server", 4)
	expect("renewed again", 4, 3)
}

// Clients of both protocols use the client port, in plaintext and with TLS.
func TestServer_SharesTheClientPort(t *testing.T) {
	ca := testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	pem, err := os.ReadFile(ca.File)
	if err != nil {
		t.Fatal(err)
	}
	pool, err := system.ParseCAs(pem, ca.File)
	if err != nil {
		t.Fatal(err)
	}
	for scheme, c := range map[string]Config{"http": {}, "https": {TLSCert: cert, TLSKey: key}} {
		s, secure := open(t, c), insecure.NewCredentials()
		if c.TLSCert != "" {
			secure = credentials.NewTLS(&tls.Config{RootCAs: pool})
		}
		conn, err := grpc.NewClient(s.Addr(), grpc.WithTransportCredentials(secure))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := pembav1.NewClusterServiceClient(conn).GetStatus(t.Context(), &pembav1.GetStatusRequest{}); err != nil {
			t.Errorf("gRPC beside %s: %v", scheme, err)
		}
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, ForceAttemptHTTP2: true}
		defer transport.CloseIdleConnections()
		r, err := (&http.Client{Transport: transport}).Get(scheme + "://" + s.Addr() + "/healthz")
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
		if r.StatusCode != http.StatusOK {
			t.Errorf("%s: /healthz returns %d", scheme, r.StatusCode)
		}
	}
}

// A node sends the certificate of its client port when it asks another for its cluster.
func TestTLS_WarnsIfNodesCannotJoin(t *testing.T) {
	ca, clients := testcerts.New(t), testcerts.New(t)
	cert, key := ca.Issue("n1", 2)
	join := []string{"127.0.0.1:50051"}
	for _, tc := range []struct {
		file string
		join []string
		want string
	}{{"", join, ""}, {ca.File, join, ""}, {clients.File, join, "unknown authority"}, {clients.File, nil, ""}} {
		var log bytes.Buffer
		c := Config{
			DataDir: t.TempDir(), TLSCert: cert, TLSKey: key, TLSClientCA: tc.file, Log: slog.New(slog.NewTextHandler(&log, nil)),
			Cluster: ClusterConfig{RaftAddr: "127.0.0.1:7070", Join: tc.join, AllowPlaintext: true},
		}
		if err := Check(c); err != nil {
			t.Fatal(err)
		}
		if got := log.String(); strings.Contains(got, "reject this node") != (tc.want != "") || !strings.Contains(got, tc.want) {
			t.Errorf("%+v: the log has %q", tc, got)
		}
	}
}
