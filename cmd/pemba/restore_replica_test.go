package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/replica"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// A cluster is restored at the address of the old cluster. Replicas inside services must stop serving
// the old cluster's data within 5 seconds.
func TestRestore_ReplicasForgetTheOldCluster(t *testing.T) {
	t.Parallel()
	c := &crash{t: t, dir: t.TempDir()}
	c.start()
	c.writeSchema()
	data, archive := filepath.Join(c.dir, "data"), filepath.Join(c.dir, "archive")
	run := func(args ...string) {
		t.Helper()
		if out, err := exec.Command("pemba", args...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}

	stored, err := exec.Command("pemba", "tuple", "write", "--addr", c.addr, "doc:b#viewer@user:ann").Output()
	if err != nil {
		t.Fatal(err)
	}
	run("backup", "--addr", c.addr, "--out", archive)

	service, err := client.Dial(client.Config{Addrs: []string{c.addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer service.Close()

	later, err := tuple.ParseTuple("doc:a#viewer@user:ann")
	if err != nil {
		t.Fatal(err)
	}
	lost, err := service.Write(harness.Context(t), client.WriteRequest{Touch: []tuple.Tuple{later}})
	if err != nil {
		t.Fatal(err)
	}

	r, err := replica.Open(harness.Context(t), service, replica.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := r.Wait(harness.Context(t)); err != nil {
		t.Fatal(err)
	}
	request := client.Check{Object: later.Object, Permission: later.Relation, Subject: later.Subject}
	if a, err := r.Decide(harness.Context(t), request); err != nil || !a.Allowed() || r.Status().Local != 1 {
		t.Fatalf("%+v, %v, %+v", a, err, r.Status())
	}

	c.kill()
	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
	run("restore", archive, "--data-dir", data)
	c.start()

	startedAt := time.Now()
	for local := uint64(1); ; local = r.Status().Local {
		took := time.Since(startedAt)
		a, err := r.Decide(harness.Context(t), request)
		switch {
		case err == nil && a.Allowed() && took > 5*time.Second:
			t.Fatalf("allowed by the old cluster's data after %v: %+v", took, r.Status())
		case err == nil && !a.Allowed() && r.Status().Local > local:
			// The replica has served the check locally, from the new cluster's data.
			t.Logf("after %v", took)
			local, request.Consistency = r.Status().Local, client.AtLeast(strings.TrimSpace(string(stored)))
			if _, err := r.Decide(harness.Context(t), request); err != nil || r.Status().Local == local {
				t.Errorf("the copy does not answer with a token from before the backup: %v, %+v", err, r.Status())
			}

			request.Consistency = client.AtLeast(lost.ConsistencyToken)
			if _, err := r.Decide(harness.Context(t), request); err == nil {
				t.Error("the token of a lost write is accepted")
			}
			c.kill()
			return
		}
	}
}
