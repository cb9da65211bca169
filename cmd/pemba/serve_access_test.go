package main

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// A testNode is a server that runs in the test's own process.
type testNode struct {
	addr, admin string
	log         *harness.Buffer
}

// startServe runs "pemba serve" with flags on loopback until the test ends.
func startServe(t *testing.T, flags ...string) testNode {
	t.Helper()
	return startServeWith(t, append([]string{"--data-dir", filepath.Join(t.TempDir(), "data")}, flags...)...)
}

// startServeWith works like startServe, but flags must say where the node keeps its data.
func startServeWith(t *testing.T, flags ...string) testNode {
	t.Helper()
	file := filepath.Join(t.TempDir(), "addr")
	s := testNode{log: &harness.Buffer{}}
	ctx, cancel := context.WithCancel(context.Background())
	root := commands.NewRoot(&cli.Env{IO: &cli.IO{In: strings.NewReader(""), Out: io.Discard, Err: s.log}})
	root.SetArgs(append([]string{
		"serve", "--listen", "127.0.0.1:0", "--addr-file", file, "--admin-addr", "127.0.0.1:0",
	}, flags...))
	ended := make(chan error, 1)
	go func() { ended <- root.ExecuteContext(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("serve: %v\n%s", err, s.log)
		}
	})
	var err error
	if s.addr, err = awaitFile(file); err != nil {
		t.Fatalf("%v\n%s", err, s.log)
	}
	_, rest, _ := strings.Cut(s.log.String(), `msg="serving metrics and probes" addr=`)
	s.admin, _, _ = strings.Cut(rest, "\n")
	return s
}

// client runs a client command against the server, and returns its exit status and its output.
func (n testNode) client(args ...string) (status int, output string) {
	status, out, err := pemba("", append([]string{"cluster", "status", "--addr", n.addr, "--timeout", "1m"}, args...)...)
	return status, out + err
}

// get requests a path from the server's admin port.
func (n testNode) get(t *testing.T, path string) (int, string) {
	t.Helper()
	reply, err := http.Get("http://" + n.admin + path)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	return reply.StatusCode, string(harness.Must(io.ReadAll(reply.Body)))
}

func TestServe_TLSRejectsPlaintextAndWrongCAs(t *testing.T) {
	ca, other := testcerts.New(t), testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	s := startServe(t, "--tls-cert", cert, "--tls-key", key)
	for _, c := range []struct {
		status int
		want   string
		flags  []string
	}{
		{cli.ExitOK, "leader", []string{"--tls-ca", ca.File}},
		{cli.ExitError, "use --tls or --tls-ca", nil},
		{cli.ExitError, "no TLS connection to " + s.addr, []string{"--tls-ca", other.File}},
		{cli.ExitError, "no TLS connection to " + s.addr, []string{"--tls"}},
	} {
		if status, output := s.client(c.flags...); status != c.status || !strings.Contains(output, c.want) {
			t.Errorf("%v: status %d, %s", c.flags, status, output)
		}
	}
}

func TestServe_ClientsNeedACertificateOfTheCA(t *testing.T) {
	ca, other := testcerts.New(t), testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	good, goodKey := ca.Issue("billing", 3)
	bad, badKey := other.Issue("billing", 3)
	s := startServe(t, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.File)
	for _, c := range []struct {
		status int
		want   string
		flags  []string
	}{
		{cli.ExitOK, "leader", []string{"--tls-ca", ca.File, "--tls-client-cert", good, "--tls-client-key", goodKey}},
		{cli.ExitError, "no TLS connection to", []string{"--tls-ca", ca.File, "--tls-client-cert", bad, "--tls-client-key", badKey}},
		{cli.ExitError, "no TLS connection to", []string{"--tls-ca", ca.File}},
	} {
		if status, output := s.client(c.flags...); status != c.status || !strings.Contains(output, c.want) {
			t.Errorf("%v: status %d, %s", c.flags, status, output)
		}
	}
}

// If the CA of a connected client's certificate is removed, the server closes the connection and rejects the
// next one.
func TestServe_ConnectionsEndWithTheirCA(t *testing.T) {
	// The test spends most of its time waiting for the server to reload its files.
	t.Parallel()
	ca, other := testcerts.New(t), testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	mine, mineKey := ca.Issue("billing", 3)
	s := startServe(t, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.File)
	loader, err := cli.TLSFlags{CA: ca.File, Cert: mine, Key: mineKey}.Load()
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(s.addr, grpc.WithTransportCredentials(loader.Credentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	watch, err := pb.NewTupleServiceClient(conn).Watch(ctx, &pb.WatchRequest{})
	if err == nil {
		_, err = watch.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(ca.File, harness.Must(os.ReadFile(other.File)), 0o600); err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = watch.Recv()
	}
	if status.Code(err) != codes.Unavailable {
		t.Errorf("the watch ended with %v", err)
	}
	if _, err := pb.NewClusterServiceClient(conn).GetStatus(ctx, &pb.GetStatusRequest{}); status.Code(err) != codes.Unavailable {
		t.Errorf("a call after it: %v", err)
	}
}

func TestServe_RequiresKeysAndReloadsTheirFile(t *testing.T) {
	// The test spends most of its time waiting for the server to reload its files.
	t.Parallel()
	file := filepath.Join(t.TempDir(), "keys")
	key := func(name string) string {
		status, out, stderr := pemba("", "key", "create", name, "--keys-file", file)
		if status != cli.ExitOK {
			t.Fatal(stderr)
		}
		return strings.TrimSpace(out)
	}

	first := key("app")
	s := startServe(t, "--keys-file", file)
	for given, want := range map[string]string{"": "the value is empty", "pk1_wrong": "the key is not valid", first: "leader"} {
		if _, output := s.client("--key", given); !strings.Contains(output, want) {
			t.Errorf("key %q: %s", given, output)
		}
	}
	if _, output := s.client(); !strings.Contains(output, "requires a key") {
		t.Errorf("without a key: %s", output)
	}

	second := key("app")
	harness.Eventually(t, "the second key works", func() bool { status, _ := s.client("--key", second); return status == cli.ExitOK })
	if status, output := s.client("--key", first); status != cli.ExitOK {
		t.Errorf("the first key beside the second: %s", output)
	}

	watched, output := &harness.Buffer{}, &harness.Buffer{}
	go run([]string{"tuple", "watch", "--print-tokens", "--addr", s.addr, "--key", first}, strings.NewReader(""), watched, output)
	harness.Eventually(t, "the watch has started", func() bool { return strings.HasPrefix(watched.String(), "token ") })

	lines := strings.Split(strings.TrimSpace(string(harness.Must(os.ReadFile(file)))), "\n")
	harness.WriteFile(t, file, "# only the second\n"+lines[1]+" # new\n")
	harness.Eventually(t, "the first key is refused", func() bool { status, _ := s.client("--key", first); return status == cli.ExitError })
	harness.Eventually(t, "the watch has ended", func() bool {
		// This is the output of the watch that uses the first key.
		text := output.String()
		return strings.Contains(text, "the key is not valid") && strings.Contains(text, "resume with --start-token pt1_")
	})
	if status, output := s.client("--key", second); status != cli.ExitOK {
		t.Errorf("the second key alone: %s", output)
	}

	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the node warns of the empty file", func() bool { return strings.Contains(s.log.String(), "has no keys") })
	if status, output := s.client("--key", second); status != cli.ExitError || !strings.Contains(output, "the key is not valid") {
		t.Errorf("after the file was emptied: %s", output)
	}

	if logged := s.log.String(); strings.Contains(logged, first) || strings.Contains(logged, second) {
		t.Error("the log holds a key")
	}
}
