package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/credential"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/test/harness"
)

// readBundle returns the files of an archive by "NODE/NAME", with the profiles decompressed.
func readBundle(t *testing.T, name string) map[string]string {
	t.Helper()
	files := map[string]string{}
	archive := tar.NewReader(harness.Must(gzip.NewReader(bytes.NewReader(harness.Must(os.ReadFile(name))))))
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		if !filepath.IsLocal(header.Name) || strings.Count(header.Name, "/") > 2 {
			t.Errorf("the archive has the path %q", header.Name)
		}
		content := io.Reader(archive)
		if path.Ext(header.Name) == ".pprof" {
			content = harness.Must(gzip.NewReader(archive))
		}
		node, _, _ := strings.Cut(path.Base(path.Dir(header.Name)), "-at-")
		files[node+"/"+path.Base(header.Name)] = string(harness.Must(io.ReadAll(content)))
	}
}

// The test puts the word "planted" wherever a secret, a tuple or an ID can be.
func TestBundle_HasNoTuplesIDsOrSecrets(t *testing.T) {
	dir := t.TempDir()
	keys := filepath.Join(dir, "planted-keys")
	newKey := func(name string, flags ...string) string {
		status, key, stderr := pemba("", append([]string{"key", "create", name, "--keys-file", keys}, flags...)...)
		if status != cli.ExitOK {
			t.Fatal(stderr)
		}
		return strings.TrimSpace(key)
	}
	admin := newKey("planted-admin")
	tenantKey := newKey("planted-app", "--tenants", "planted-tenant")
	operator := newKey("planted-operator", "--scopes", "cluster")

	masterKey := credential.NewMasterKey().Text()
	t.Setenv("PEMBA_IAM_MASTER_KEY", masterKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "planted-variable")
	args := os.Args
	os.Args = append(slices.Clone(args), "--planted-argument")
	defer func() { os.Args = args }()

	s := startServe(t, "--keys-file", keys, "--public-url", "https://planted.example.com", "--iam-audiences", "https://user:planted@example.com",
		"--backup-to", filepath.Join(dir, "planted-backups"), "--iam-metrics-by-key", "--max-depth", "77")

	run := func(stdin, key string, args ...string) (int, string) {
		status, out, stderr := pemba(stdin, append(args, "--addr", s.addr, "--key", key, "--timeout", "1m")...)
		return status, out + stderr
	}
	for _, c := range []struct{ stdin, args string }{
		{"", "tenant create planted-tenant"},
		{"definition planted_user {}\ndefinition planted_doc {\n relation planted_viewer: planted_user\n}", "schema write - --tenant planted-tenant"},
		{"", "tuple write planted_doc:planted#planted_viewer@planted_user:planted --tenant planted-tenant"},
		{"", "check planted_doc:planted planted_viewer planted_user:planted --tenant planted-tenant"},
	} {
		if status, out := run(c.stdin, admin, strings.Fields(c.args)...); status != cli.ExitOK {
			t.Fatalf("%s: got status %d: %s", c.args, status, out)
		}
	}

	// The goroutine has profiler labels both while it waits and while it uses the CPU.
	labelled, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	pprof.Do(labelled, pprof.Labels("planted-label", "planted-value"), func(ctx context.Context) {
		go func() {
			defer close(stopped)
			for ctx.Err() == nil {
				runtime.Gosched()
			}
		}()
	})

	out := filepath.Join(dir, "bundle.tar.gz")
	status, text := run("", operator, "debug", "bundle", "--out", out, "--cpu-profile-duration", "100ms")
	stop()
	<-stopped
	if status != cli.ExitOK {
		t.Fatalf("got status %d: %s", status, text)
	}

	files := readBundle(t, out)
	for name, want := range map[string]string{
		"pemba-debug/bundle.json": `"errors": []`, "n1/status.json": "NODE_STATE_LEADER", "n1/settings.txt": "MaxDepth: 77\n",
		"n1/metrics.txt": `pemba_problem{cause="disk_full"`, "n1/goroutine.pprof": "TestBundle_HasNo", "n1/heap.pprof": "inuse_space", "n1/cpu.pprof": "nanoseconds",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s does not contain %q", name, want)
		}
	}

	for name, content := range files {
		for _, secret := range []string{"planted", admin, tenantKey, operator, strings.TrimSpace(masterKey)} {
			if i := strings.Index(content, secret); i >= 0 {
				t.Errorf("%s contains %q: %.100q", name, secret, content[max(i-40, 0):])
			}
		}
	}

	// The bundle must not have changed what Prometheus gets.
	if _, metrics := s.get(t, "/metrics"); !strings.Contains(metrics, "planted-admin") {
		t.Error("the metrics of the admin port do not name the key")
	}

	rejected := filepath.Join(dir, "refused.tar.gz")
	status, text = run("", tenantKey, "debug", "bundle", "--out", rejected)
	if _, err := os.Stat(rejected); status != cli.ExitError || !strings.Contains(text, "scope cluster") || err == nil {
		t.Errorf("with the key of a tenant: got status %d and %q, want status 2, the missing scope and no file", status, text)
	}
}

// An unhealthyServer has no leader. Its status request hangs unless the test supplies a status, and its
// metrics request always hangs.
type unhealthyServer struct {
	pb.UnimplementedClusterServiceServer
	internalpb.UnimplementedNodeInfoServiceServer
	status *pb.GetStatusResponse
}

func (s unhealthyServer) GetStatus(ctx context.Context, _ *pb.GetStatusRequest) (*pb.GetStatusResponse, error) {
	if s.status == nil {
		<-ctx.Done()
	}
	return s.status, ctx.Err()
}

func (s unhealthyServer) Diagnose(ctx context.Context, r *internalpb.DiagnoseRequest) (*internalpb.DiagnoseResponse, error) {
	if r.GetDiagnostic() == internalpb.Diagnostic_DIAGNOSTIC_METRICS {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	var data bytes.Buffer
	err := gzip.NewWriter(&data).Close()
	return &internalpb.DiagnoseResponse{Data: data.Bytes()}, err
}

func TestBundle_ListsWhatAnUnhealthyClusterDoesNotReturn(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		serve := func(status *pb.GetStatusResponse) string {
			l := virtualnet.Listen(t)
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, unhealthyServer{status: status})
			internalpb.RegisterNodeInfoServiceServer(s, unhealthyServer{})
			go func() { _ = s.Serve(l) }()
			t.Cleanup(s.Stop)
			return l.Addr().String()
		}

		closed := virtualnet.Listen(t)
		closed.Close()
		down := closed.Addr().String()
		hanging := serve(nil)
		alarms := []*pb.Alarm{{Cause: "tenant_corrupt", Message: `The tenant "planted" is corrupt. Run "pemba cluster status".`}}
		first := serve(&pb.GetStatusResponse{
			Problems: []*pb.Problem{{Cause: "sync_lagging", Message: `The sync "planted" is late.`}},
			NodeId:   "../n1", Alarms: alarms, Backup: &pb.BackupStatus{ErrorMessage: "put s3://user:planted@bucket: denied"},
			Nodes: []*pb.NodeStatus{
				{Id: "../n1", Reachable: true, Alarms: alarms}, {Id: "n2", Reachable: true, ClientAddress: hanging},
				{Id: "n3", ErrorMessage: "it is away"}, {Id: "n4", Reachable: true, ClientAddress: "192.0.2.1:50051"},
			},
		})

		out := filepath.Join(t.TempDir(), "bundle.tar.gz")
		status, _, stderr := pemba("", "debug", "bundle", "--out", out, "--addr", down+","+first, "--key", "pk1_key", "--cpu-profile-duration", "0")
		if status != cli.ExitNo {
			t.Fatalf("got status %d, want 1: %s", status, stderr)
		}

		files := readBundle(t, out)
		want := []string{
			".._n1/goroutine.pprof", ".._n1/heap.pprof", ".._n1/settings.txt", ".._n1/status.json", "pemba-debug/bundle.json",
			"unknown/goroutine.pprof", "unknown/heap.pprof", "unknown/settings.txt",
		}
		if got := slices.Sorted(maps.Keys(files)); !slices.Equal(got, want) {
			t.Errorf("got the files %q, want %q", got, want)
		}

		for _, want := range []string{
			"all files of " + down, "metrics.txt of " + first, "status.json of " + hanging, "node n3: ", "refusing to send the key to 192.0.2.1:50051",
		} {
			if !strings.Contains(stderr, want) || !strings.Contains(files["pemba-debug/bundle.json"], want) {
				t.Errorf("the output or bundle.json lacks %q:\n%s", want, stderr)
			}
		}
		if got := files[".._n1/status.json"]; strings.Contains(got, "planted") || !strings.Contains(got, "pemba cluster status") {
			t.Errorf("got the status %s, want the alarm's advice, but neither its tenant nor the password of the storage", got)
		}

		_, _, stderr = pemba("", "debug", "bundle", "--out", out, "--addr", first, "--node-only")
		if strings.Count(stderr, "not collected") != 1 {
			t.Errorf("with --node-only: got %q, want only the metrics of one node to be missing", stderr)
		}
	})
}
