package server

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

const policyFile = `schema: |-
  definition user {}
  definition doc {
    relation viewer: user
  }
relationships: |-
  doc:readme#viewer@user:ann
`

// writePolicy writes a validation file.
func writePolicy(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "policy.yaml")
	harness.WriteFile(t, file, text)
	return file
}

// views reports whether a user is a viewer of the readme.
func (s *Server) views(t *testing.T, user string) bool {
	t.Helper()
	conn, err := grpc.NewClient(s.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	reply, err := pb.NewPermissionServiceClient(conn).Check(t.Context(), &pb.CheckRequest{
		Object: &pb.Object{Type: "doc", Id: "readme"}, Permission: "viewer", Subject: &pb.Subject{Type: "user", Id: user},
	})
	if err != nil {
		t.Fatal(err)
	}
	return reply.GetDecision() == pb.Decision_DECISION_ALLOWED
}

func TestLoad_WritesThePolicyOnce(t *testing.T) {
	for name, with := range map[string]ClusterConfig{"alone": {}, "in a cluster": {RaftAddr: "127.0.0.1:0", BootstrapExpect: 1}} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			c := Config{DataDir: t.TempDir(), Load: writePolicy(t, policyFile), Cluster: with, Log: slog.New(slog.NewTextHandler(&log, nil))}
			for _, want := range []string{"loaded the schema and tuples", `level=WARN msg="--load ignored the file`} {
				s, err := Open(t.Context(), c)
				if err != nil {
					t.Fatal(err)
				}
				if !s.views(t, "ann") || s.views(t, "ben") {
					t.Error("ann is not the only viewer")
				}
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(log.String(), want) {
					t.Errorf("the log lacks %q:\n%s", want, &log)
				}
				c.Load = writePolicy(t, strings.Replace(policyFile, "user:ann", "user:ben", 1))
			}
		})
	}
}

func TestLoad_AnInvalidFileStopsTheStart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for _, c := range []struct{ old, wrong, want string }{
		{"schema:", "shema:", `policy.yaml:1: unknown key "shema"`},
		{"viewer: user", "viewer: usr", "policy.yaml:4:"},
		{"@user:ann", "@user", "policy.yaml:7:"},
		{"#viewer", "#owner", "policy.yaml:7:"},
	} {
		_, err := Open(t.Context(), Config{DataDir: dir, Log: discard, Load: writePolicy(t, strings.Replace(policyFile, c.old, c.wrong, 1))})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", c.wrong, err, c.want)
		}
	}
	if _, err := Open(t.Context(), Config{DataDir: dir, Log: discard, Load: "absent.yaml"}); err == nil ||
		!strings.Contains(err.Error(), "--load: read absent.yaml") {
		t.Errorf("absent: %v", err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the data directory: %v", err)
	}
}

const shopID = "01J0000000000000000000SH0P"

func TestStoreID_CreatesTheStoreOnce(t *testing.T) {
	const model = "model\n  schema 1.1\ntype user\n"
	dir := t.TempDir()
	// models starts a node on dir, and returns the models of the store.
	models := func(load string) string {
		t.Helper()
		s, err := Open(t.Context(), Config{DataDir: dir, Log: discard, StoreID: shopID, Load: load})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		reply, err := http.Get("http://" + s.Addr() + "/stores/" + shopID + "/authorization-models")
		if err != nil {
			t.Fatal(err)
		}
		defer reply.Body.Close()
		body, err := io.ReadAll(reply.Body)
		if err != nil || reply.StatusCode != http.StatusOK {
			t.Fatalf("got %s and the error %v, want the models of the store", body, err)
		}
		return string(body)
	}
	for i, step := range []struct {
		load string
		want int
	}{{"", 0}, {"", 0}, {writePolicy(t, model), 1}, {writePolicy(t, model+"type other\n"), 1}} {
		if got := strings.Count(models(step.load), "schema_version"); got != step.want {
			t.Errorf("start %d: got %d models, want %d", i, got, step.want)
		}
	}
	for want, c := range map[string]Config{
		"use a ULID":         {StoreID: "shop"},
		"is neither a model": {StoreID: shopID, Load: writePolicy(t, policyFile)},
		"with --testing":     {StoreID: shopID, Testing: true},
		"from 1 to 10000":    {OpenFGABatchLimit: 10_001},
	} {
		c.DataDir, c.Log = t.TempDir(), discard
		s, err := Open(t.Context(), c)
		if err == nil {
			err = s.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
