package replica

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/replica/follower"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

func TestReplica_CopiesOnlyWhatItsPermissionsNeed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann", "document:a#folder@folder:f",
		"folder:f#viewer@user:bob", "invoice:i#payer@user:ann", "invoice:j#payer@user:ann")
	r := w.open(Config{Permissions: []string{"folder#view"}})
	if s := r.Status(); s.Tuples != 1 {
		t.Errorf("%d tuples, want those of folders and groups: %+v", s.Tuples, s)
	}
	// A new schema makes the permission depend on invoices.
	w.schema(strings.Replace(docs, "relation parent: folder\n", "relation parent: folder\n  relation bill: invoice\n", 1))
	w.touch("folder:f#bill@invoice:i")
	w.schema(strings.Replace(strings.Replace(docs, "relation parent: folder\n", "relation parent: folder\n  relation bill: invoice\n", 1),
		"viewer + parent->view", "viewer + parent->view + bill->pay", 1))
	request := checkOf(t, "folder:f#view@user:ann", client.Latest())
	if a, err := w.Decide(within(t), request); err != nil || !a.Allowed() {
		t.Fatalf("the server: %v, %v", a.Decision, err)
	}
	request.Consistency = client.Any()
	harness.Eventually(t, "the copy has invoices", func() bool {
		if a, err := r.Decide(within(t), request); err != nil {
			t.Fatal(err)
		} else if !a.Allowed() {
			return false // the schema change is on its way
		}
		s := r.Status()
		return s.Ready && s.Tuples == 4
	})
}

func TestReplica_ReportsWhyItHasNoData(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, server.Config{MinReplicaVersion: "v999.0.0"}, "", "document:a#viewer@user:ann")
	current := newWorld(t, "document:a#viewer@user:ann", "document:b#viewer@user:ann")
	for _, tc := range []struct {
		*world
		config Config
		want   string
	}{
		{w, Config{}, "REPLICA_VERSION_TOO_OLD"},
		{current, Config{Permissions: []string{"document#viw"}}, `"view"`}, // a similar name
		{current, Config{Tenant: "nowhere"}, "nowhere"},
		{current, Config{Tenant: "_iam"}, "reserved"},
		{current, Config{MaxBytes: 10}, "MaxBytes"},
	} {
		r, err := Open(t.Context(), tc.Client, tc.config)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		err = r.Wait(within(t))
		var told *client.Error
		if err == nil || (!strings.Contains(err.Error(), tc.want) && !(errors.As(err, &told) && string(told.Reason) == tc.want)) {
			t.Errorf("%+v: %v, want %s", tc.config, err, tc.want)
		}
		if s := r.Status(); s.Ready || s.Err == nil {
			t.Errorf("%+v: status %+v", tc.config, s)
		}
		if tc.config.Tenant == "" { // queries still succeed, on the cluster
			if a, err := r.Decide(within(t), checkOf(t, "document:a#viewer@user:ann", client.Any())); err != nil || !a.Allowed() {
				t.Errorf("%+v: %v, %v", tc.config, a.Decision, err)
			}
		}
	}
	if _, err := Open(t.Context(), current.Client, Config{Permissions: []string{"view"}}); err == nil {
		t.Error("a permission without a type is accepted")
	}
}

// If no server responds, both Wait and Status report the cause.
func TestReplica_ReportsWhyItIsNotUpdated(t *testing.T) {
	t.Parallel()
	node := testserver.Open(t)
	node.WriteSchema(docs)
	s := node.ServeOn(freeport.Addr(), testserver.Config{})
	w := &world{t: t}
	w.Client = w.dial(client.Config{Addrs: []string{s.Addr}})
	r := w.open(Config{})
	s.Kill()
	harness.Eventually(t, "the reason", func() bool { return r.Status().Err != nil })

	other, err := Open(t.Context(), w.Client, Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	harness.Eventually(t, "the reason of the other", func() bool { return other.Status().Err != nil })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := other.Wait(ctx); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), s.Addr) {
		t.Errorf("Wait: %v", err)
	}

	node.ServeOn(s.Addr, testserver.Config{})
	harness.Eventually(t, "the copy is current again", func() bool { return r.Status().Err == nil && other.Status().Ready })
}

func TestReplica_DropsItsDataWhenTheTenantIsDeleted(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	tenants := pb.NewTenantServiceClient(w.Conn())
	create := func() {
		t.Helper()
		if _, err := tenants.CreateTenant(within(t), &pb.CreateTenantRequest{Name: "shop"}); err != nil {
			t.Fatal(err)
		}
		if _, err := pb.NewSchemaServiceClient(w.Conn()).WriteSchema(within(t), &pb.WriteSchemaRequest{Tenant: "shop", Schema: docs}); err != nil {
			t.Fatal(err)
		}
	}

	create()
	if _, err := w.Write(within(t),
		client.WriteRequest{Tenant: "shop", Touch: []tuple.Tuple{parse(t, "document:a#viewer@user:ann")}}); err != nil {
		t.Fatal(err)
	}

	r := w.open(Config{Tenant: "shop"})
	request := checkOf(t, "document:a#view@user:ann", client.Any()) // It goes to the replica's tenant, not the client's.
	if a, err := r.Decide(within(t), request); err != nil || !a.Allowed() {
		t.Fatalf("%v, %v", a.Decision, err)
	}
	batch, err := r.BatchCheck(within(t),
		[]client.Check{{Object: request.Object, Permission: "view", Subject: request.Subject}})
	if err != nil || batch.Results[0].Decision != client.Allowed {
		t.Fatalf("%+v, %v", batch, err)
	}

	objects := r.ListObjects(within(t), client.ObjectQuery{Type: "document", Permission: "view", Subject: request.Subject})
	if got := texts(objects); got != "a <nil>, " {
		t.Errorf("listed %q, want the object a", got)
	}
	subjects, err := r.ListSubjectsPage(within(t), client.SubjectQuery{Object: request.Object, Permission: "view", SubjectType: "user"})
	if err != nil || len(subjects.Results) != 1 || subjects.Results[0].ID != "ann" {
		t.Errorf("listed %v with the error %v, want ann", subjects.Results, err)
	}

	if _, err := tenants.DeleteTenant(within(t), &pb.DeleteTenantRequest{Name: "shop"}); err != nil {
		t.Fatal(err)
	}
	// MaxStaleness is an hour, so staleness cannot be why the replica stops being ready.
	harness.Eventually(t, "the copy is deleted", func() bool { return !r.Status().Ready })

	create()
	harness.Eventually(t, "the new tenant is copied", func() bool {
		a, err := r.Decide(within(t), request)
		if err == nil && a.Allowed() {
			t.Fatal("allowed by a tuple of the deleted tenant")
		}
		return r.Status().Ready
	})
}

func TestReplica_DropsItsDataWhenItsKeyLosesAccess(t *testing.T) {
	t.Parallel()
	line := func(name, key string) string { return fmt.Sprintf("%s %x\n", name, sha256.Sum256([]byte(key))) }
	file := filepath.Join(t.TempDir(), "keys")
	harness.WriteFile(t, file, line("admin", "pk1_admin")+line("shop", "pk1_shop"))
	w := newWorldWith(t, server.Config{KeysFile: file}, "pk1_admin", "document:a#viewer@user:ann")
	shop := &world{t: t, Client: w.dial(client.Config{Addrs: []string{w.server.Addr()}, Key: "pk1_shop"})}
	r := shop.open(Config{})
	limited := strings.TrimSpace(line("shop", "pk1_shop")) + " scopes=check,read\n"
	harness.WriteFile(t, file, line("admin", "pk1_admin")+limited)
	// MaxStaleness is an hour, so staleness cannot be why the replica stops being ready.
	harness.Eventually(t, "the copy is deleted", func() bool { return !r.Status().Ready && codeOf(r.Status().Err) == codes.PermissionDenied })
	if a, err := r.Decide(within(t), checkOf(t, "document:a#view@user:ann", client.Any())); err != nil || !a.Allowed() {
		t.Errorf("without the scope watch: %v, %v", a.Decision, err)
	}
	harness.WriteFile(t, file, line("admin", "pk1_admin"))
	if err := r.Wait(within(t)); err == nil {
		t.Error("the copy is complete without the scope watch")
	}
	harness.Eventually(t, "the key is revoked", func() bool { return codeOf(r.Status().Err) == codes.Unauthenticated })
	if _, err := r.Decide(within(t), checkOf(t, "document:a#view@user:ann", client.Any())); codeOf(err) != codes.Unauthenticated {
		t.Errorf("with a revoked key: %v", err)
	}
}

func codeOf(err error) codes.Code {
	var e *client.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return codes.OK
}

func TestReplica_LimitsRemoteQueries(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann")
	r := w.open(Config{MaxRemote: 2})
	r.remote <- struct{}{}
	if _, err := r.Decide(within(t), checkOf(t, "document:a#view@user:ann", client.Latest())); err != nil {
		t.Fatal(err)
	}
	r.remote <- struct{}{}
	_, err := r.Decide(within(t), checkOf(t, "document:a#view@user:ann", client.Latest()))
	if codeOf(err) != codes.Unavailable {
		t.Errorf("with too many remote questions: %v", err)
	}
	if _, err := r.Decide(within(t), checkOf(t, "document:a#view@user:ann", client.Any())); err != nil {
		t.Errorf("a local question: %v", err)
	}
}

// If the data needs more memory than its tuple count suggests, the replica stops loading it, and never serves
// a query.
func TestReplica_MeasuresItsMemory(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 1000)
	for _, tuples := range []int{1, 5000} {
		w := newWorld(t)
		for ids := range slices.Chunk(make([]int, tuples), 500) {
			texts := make([]string, len(ids))
			for i := range texts {
				texts[i] = fmt.Sprintf("document:%s%p#viewer@user:ann", long, &ids[i])
			}
			w.touch(texts...)
		}
		r, err := Open(t.Context(), w.Client, Config{MaxBytes: int64(tuples) * 200})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if err := r.Wait(within(t)); !errors.Is(err, follower.ErrTooLarge) {
			t.Errorf("%d tuples: %v, status %+v", tuples, err, r.Status())
		}
	}
}

func TestLists_AgreeWithTheCluster(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann", "document:b#viewer@user:ann[adult]",
		"document:c#viewer@user:*", "document:c#banned@user:bob", "document:d#viewer@user:eve")
	r := w.open(Config{Permissions: []string{"document#view"}})
	objects := client.ObjectQuery{Type: "document", Permission: "view", Subject: parse(t, "x:y#z@user:ann").Subject}
	subjects := client.SubjectQuery{Object: parse(t, "document:c#z@user:ann").Object, Permission: "view", SubjectType: "user"}
	for _, limit := range []int{0, 1} {
		objects.Limit, subjects.Limit = limit, limit
		if local, remote := texts(r.ListObjects(within(t), objects)), texts(w.ListObjects(within(t), objects)); local != remote {
			t.Errorf("objects, limit %d: %s, want %s", limit, local, remote)
		}
		if local, remote := texts(r.ListSubjects(within(t), subjects)), texts(w.ListSubjects(within(t), subjects)); local != remote {
			t.Errorf("subjects, limit %d: %s, want %s", limit, local, remote)
		}
	}
	if s := r.Status(); s.Local != 4 || len(s.Remote) > 0 {
		t.Errorf("status %+v", s)
	}
	page := harness.Must(r.ListObjectsPage(within(t), objects))
	if page.Cursor == "" || r.Status().Remote["page"] != 1 {
		t.Errorf("a page: %+v, status %+v", page, r.Status())
	}
}

// texts formats a list.
func texts[T any](list iter.Seq2[T, error]) string {
	var b strings.Builder
	for result, err := range list {
		fmt.Fprintf(&b, "%v %v, ", result, err)
	}
	return b.String()
}

// firstError returns the error of the first element of list, or nil if list is empty.
func firstError[T any](list iter.Seq2[T, error]) error {
	for _, err := range list {
		return err
	}
	return nil
}

func TestBatchCheck_AgreesWithTheCluster(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "document:a#viewer@user:ann", "document:b#viewer@user:ann[adult]")
	r := w.open(Config{})
	var request []client.Check
	contextual := []tuple.Tuple{parse(t, "document:c#viewer@user:ann")}
	for _, id := range []string{"a", "b", "c", "d"} {
		request = append(request, client.Check{
			Object: tuple.Object{Type: "document", ID: id}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}, ContextualTuples: contextual,
		})
	}
	for _, want := range []uint64{1, 1} { // the second request has an invalid check, so it goes to the server
		got, err := r.BatchCheck(within(t), request)
		remote, remoteErr := w.BatchCheck(within(t), request)
		if text(err) != text(remoteErr) || len(got.Results) != len(remote.Results) {
			t.Fatalf("%v, want %v", err, remoteErr)
		}
		for i := range got.Results {
			if got.Results[i].Decision != remote.Results[i].Decision || text(got.Results[i].Err) != text(remote.Results[i].Err) {
				t.Errorf("%d: %+v, want %+v", i, got.Results[i], remote.Results[i])
			}
		}
		if s := r.Status(); s.Local != want {
			t.Errorf("%d local answers", s.Local)
		}
		request = append(request, client.Check{ContextualTuples: contextual})
	}
}
