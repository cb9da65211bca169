package native

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
)

func streamRequest(t testing.TB, id uint64, query string, at *pembav1.Consistency) *pembav1.StreamCheckRequest {
	check := checkRequest(t, query)
	check.Consistency = at
	return &pembav1.StreamCheckRequest{Id: id, Request: &pembav1.StreamCheckRequest_Check{Check: check}}
}

func (f *fixture) checkStream(t testing.TB) grpc.BidiStreamingClient[pembav1.StreamCheckRequest, pembav1.StreamCheckResponse] {
	t.Helper()
	stream, err := f.permissions.StreamCheck(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func TestStreamCheck_WorkersDoNotGrowWithTheCPUs(t *testing.T) {
	const streams = 20
	f := openWith(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(64))

	before := runtime.NumGoroutine()
	for range streams {
		stream := f.checkStream(t)
		harness.Must(0, stream.Send(streamRequest(t, 1, "doc:a#view@user:ann", nil)))
		harness.Must(stream.Recv())
	}

	// The handler and the client need a few goroutines too.
	const limit = maxWorkers + 16
	if got := (runtime.NumGoroutine() - before) / streams; got > limit {
		t.Errorf("got %d goroutines per stream, want at most %d", got, limit)
	}
}

// Each response of a stream must carry the ID of its request. The test keeps thousands of single checks
// and batches in flight, with every kind of consistency.
func TestStreamCheck_ResponsesCarryTheirRequestIDs(t *testing.T) {
	f := openWith(t)
	var texts []string
	for i := range 100 {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:ann", 2*i))
	}
	token := f.touch(t, texts...)

	stream := f.checkStream(t)
	const n = 3000
	go func() {
		levels := []*pembav1.Consistency{nil, latest(), atLeast(token), exactly(token)}
		for i := range uint64(n) {
			request := streamRequest(t, i, fmt.Sprintf("doc:%d#view@user:ann", i%200), levels[i%4])
			if i%10 == 5 {
				check := request.GetCheck()
				item := &pembav1.BatchCheckItem{Object: check.GetObject(), Permission: check.GetPermission(), Subject: check.GetSubject()}
				request.Request = &pembav1.StreamCheckRequest_Batch{Batch: &pembav1.BatchCheckRequest{
					Items: []*pembav1.BatchCheckItem{item, item}, Consistency: check.GetConsistency(),
				}}
			}
			if err := stream.Send(request); err != nil {
				t.Error(err)
			}
		}
		if err := stream.CloseSend(); err != nil {
			t.Error(err)
		}
	}()

	seen := map[uint64]bool{}
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}

		want := pembav1.Decision_DECISION_DENIED
		if reply.GetId()%2 == 0 {
			want = pembav1.Decision_DECISION_ALLOWED
		}
		got := reply.GetCheck().GetDecision()
		if b := reply.GetBatch(); b != nil {
			got = b.GetResults()[1].GetDecision()
		}
		if seen[reply.GetId()] || got != want || reply.GetError() != nil {
			t.Fatalf("answer %d: got %v, want %v exactly once", reply.GetId(), reply, want)
		}
		seen[reply.GetId()] = true
	}

	if len(seen) != n {
		t.Errorf("got %d answers, want %d", len(seen), n)
	}
}

func TestStreamCheck_InvalidCheckFailsAlone(t *testing.T) {
	f := openWith(t, "doc:a#viewer@user:ann")
	stream := f.checkStream(t)
	for i, request := range []*pembav1.StreamCheckRequest{
		{}, streamRequest(t, 0, "dok:a#view@user:ann", nil), streamRequest(t, 0, "doc:a#view@user:ann", atLeast("junk")),
		streamRequest(t, 0, "doc:a#view@user:ann", nil),
	} {
		request.Id = uint64(i)
		if err := stream.Send(request); err != nil {
			t.Fatal(err)
		}
	}
	got := map[uint64]string{}
	for range 4 {
		reply, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		e := reply.GetError()
		got[reply.GetId()] = strings.TrimSpace(reply.GetCheck().GetDecision().String() + " " + e.GetReason() + " " + e.GetField())
	}
	want := map[uint64]string{
		0: "DECISION_UNSPECIFIED MISSING_FIELD request", 1: "DECISION_UNSPECIFIED TYPE_NOT_FOUND object.type",
		2: "DECISION_UNSPECIFIED INVALID_CONSISTENCY_TOKEN consistency.at_least", 3: "DECISION_ALLOWED",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// Flow control stops a client that does not read its responses. Other streams continue, and the server
// queues nothing.
func TestStreamCheck_SlowReaderBlocksOnlyItsOwnStream(t *testing.T) {
	f := openWith(t, "doc:a#viewer@user:ann")
	ctx, cancel := context.WithCancel(deadline(t))
	stalled, err := f.permissions.StreamCheck(ctx)
	if err != nil {
		t.Fatal(err)
	}
	sent := make(chan int, 1)
	go func() {
		n := 0
		for ; n < 1_000_000 && stalled.Send(streamRequest(t, 1, "doc:a#view@user:ann", nil)) == nil; n++ {
		}
		sent <- n
	}()
	other := f.checkStream(t)
	for range 2000 {
		if err := other.Send(streamRequest(t, 2, "doc:a#view@user:ann", nil)); err != nil {
			t.Fatal(err)
		}
		if _, err := other.Recv(); err != nil {
			t.Fatal(err)
		}
	}
	cancel()
	if n := <-sent; n == 1_000_000 {
		t.Error("a client that reads nothing could send without end")
	}
}

// Clients retry after NODE_SHUTTING_DOWN, so a deletion that may still take effect must never return that
// error.
func TestShutdown_LetsADeletionFinish(t *testing.T) {
	f, s := openServer(t)
	harness.Must(f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}))
	deletion := harness.Must(f.conn.NewStream(deadline(t), &grpc.StreamDesc{ServerStreams: true}, pembav1.TupleService_DeleteMatching_FullMethodName))
	watch := harness.Must(f.tuples.Watch(deadline(t), &pembav1.WatchRequest{}))
	harness.Must(watch.Recv())
	stopped := make(chan error)
	go func() { stopped <- s.Shutdown(deadline(t)) }()
	// The watch ends when the shutdown begins.
	for err := error(nil); err == nil; {
		_, err = watch.Recv()
	}
	err := deletion.SendMsg(&pembav1.DeleteMatchingRequest{Filter: &pembav1.TupleFilter{Type: "doc", Id: "a"}})
	for err == nil {
		err = deletion.RecvMsg(new(pembav1.DeleteMatchingResponse))
	}
	if !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want a complete deletion", err)
	}
	harness.NoError(t, <-stopped)
}

func TestShutdown_EndsLongStreams(t *testing.T) {
	f, s := openServer(t)
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	checks := f.checkStream(t)
	if err := checks.Send(streamRequest(t, 1, "doc:a#view@user:ann", nil)); err != nil {
		t.Fatal(err)
	}
	if _, err := checks.Recv(); err != nil {
		t.Fatal(err)
	}
	watch, err := f.tuples.Watch(deadline(t), &pembav1.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first, err := watch.Recv()
	if err != nil {
		t.Fatal(err)
	}
	imports, err := f.tuples.Import(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := imports.Send(startOf("x", false)); err != nil {
		t.Fatal(err)
	}
	if _, err := imports.Recv(); err != nil {
		t.Fatal(err)
	}
	if err := s.Shutdown(deadline(t)); err != nil {
		t.Errorf("shutdown: %v", err)
	}
	_, err = checks.Recv()
	if reason(err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("checks: got %v, want NODE_SHUTTING_DOWN", err)
	}
	_, err = imports.Recv()
	if reason(err) != "NODE_SHUTTING_DOWN" {
		t.Errorf("import: got %v, want NODE_SHUTTING_DOWN", err)
	}
	for err = nil; err == nil; {
		_, err = watch.Recv()
	}
	if reason(err) != "NODE_SHUTTING_DOWN" || metadataOf(err)["consistency_token"] != first.GetConsistencyToken() {
		t.Errorf("watch: got %v, want NODE_SHUTTING_DOWN with the last token", err)
	}
}

func startOf(id string, resume bool) *pembav1.ImportRequest {
	return &pembav1.ImportRequest{Part: &pembav1.ImportRequest_Start{Start: &pembav1.ImportStart{ImportId: id, Resume: resume}}}
}

func batchOfTexts(t testing.TB, sequence uint64, texts ...string) *pembav1.ImportRequest {
	batch := &pembav1.ImportBatch{Sequence: sequence}
	for _, text := range texts {
		batch.Tuples = append(batch.Tuples, parse(t, text))
	}
	return &pembav1.ImportRequest{Part: &pembav1.ImportRequest_Batch{Batch: batch}}
}

// A client that waits for each batch to be confirmed before it sends the next must not be kept waiting.
func TestImport_ReportsEachDurableBatchImmediately(t *testing.T) {
	f := openWith(t)
	stream, err := f.tuples.Import(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(startOf("load", false)); err != nil {
		t.Fatal(err)
	}
	for i := range uint64(5) {
		reply, err := stream.Recv()
		if err != nil || reply.GetDurableSequence() != i || reply.GetComplete() {
			t.Fatal(reply, err)
		}
		if err := stream.Send(batchOfTexts(t, i+1, fmt.Sprintf("doc:%d#viewer@user:ann", i))); err != nil {
			t.Fatal(err)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	var last *pembav1.ImportResponse
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		last = reply
	}
	if !last.GetComplete() || last.GetDurableSequence() != 5 {
		t.Errorf("got %v, want a complete import of 5 batches", last)
	}
	if got := f.runCheck(t, "doc:4#view@user:ann", exactly(last.GetConsistencyToken())); got.GetDecision() != pembav1.Decision_DECISION_ALLOWED {
		t.Errorf("got %v, want allowed", got)
	}
}

func TestImport_HostileStreams(t *testing.T) {
	f := openWith(t)
	twice := batchOfTexts(t, 1, "doc:a#viewer@user:ann", "doc:a#viewer@user:ann")
	broken := batchOfTexts(t, 1, "doc:a#viewer@user:ann")
	broken.GetBatch().Tuples[0].Object = nil
	for _, c := range []struct {
		messages []*pembav1.ImportRequest
		want     failure
	}{
		{nil, failure{codes.InvalidArgument, "MISSING_FIELD", "start", true}},
		{[]*pembav1.ImportRequest{{}}, failure{codes.InvalidArgument, "MISSING_FIELD", "start", true}},
		{[]*pembav1.ImportRequest{twice}, failure{codes.InvalidArgument, "MISSING_FIELD", "start", true}},
		{[]*pembav1.ImportRequest{startOf("a b", false)}, failure{codes.InvalidArgument, "INVALID_FIELD", "start.import_id", true}},
		{[]*pembav1.ImportRequest{startOf("", false), startOf("", false)}, failure{codes.InvalidArgument, "MISSING_FIELD", "batch", true}},
		{[]*pembav1.ImportRequest{startOf("", false), batchOfTexts(t, 1)}, failure{codes.InvalidArgument, "MISSING_FIELD", "batch.tuples", true}},
		{
			[]*pembav1.ImportRequest{startOf("", false), batchOfTexts(t, 0, "doc:a#viewer@user:ann")},
			failure{codes.InvalidArgument, "INVALID_FIELD", "batch.sequence", true},
		},
		{[]*pembav1.ImportRequest{startOf("", false), twice}, failure{codes.InvalidArgument, "DUPLICATE_UPDATE", "batch.tuples[1]", true}},
		{[]*pembav1.ImportRequest{startOf("", false), broken}, failure{codes.InvalidArgument, "MISSING_FIELD", "batch.tuples[0].object.type", true}},
	} {
		stream, err := f.tuples.Import(deadline(t))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range c.messages {
			_ = stream.Send(m)
		}
		_ = stream.CloseSend()
		for err = nil; err == nil; {
			_, err = stream.Recv()
		}
		if diff := cmp.Diff(c.want, failureOf(err)); diff != "" {
			t.Errorf("%v: %s", c.messages, diff)
		}
	}
	if all, _, err := f.read(t, "doc", nil); err != nil || len(all) > 0 {
		t.Errorf("%v was written: %v", all, err)
	}
}

func TestListObjects_OverGRPC(t *testing.T) {
	f := openWith(t)
	var texts []string
	for i := range 1500 {
		texts = append(texts, fmt.Sprintf("doc:%04d#viewer@user:ann", i))
	}
	f.touch(t, append(texts, `doc:cond#viewer@user:ann[adult:{"minimum":18}]`)...)

	list := func(r *pembav1.ListObjectsRequest) (ids map[string]pembav1.Decision, last *pembav1.ListObjectsResponse) {
		t.Helper()
		r.Type, r.Permission, r.Subject = "doc", "view", &pembav1.Subject{Type: "user", Id: "ann"}
		r.IncludeConditional = true
		stream, err := f.permissions.ListObjects(deadline(t), r)
		if err != nil {
			t.Fatal(err)
		}

		ids = map[string]pembav1.Decision{}
		for {
			reply, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				return ids, last
			}
			if err != nil {
				t.Fatal(err)
			}
			last = reply
			for _, o := range reply.GetObjects() {
				if _, twice := ids[o.GetId()]; twice {
					t.Errorf("%s is listed twice", o.GetId())
				}
				ids[o.GetId()] = o.GetDecision()
			}
		}
	}

	all, last := list(&pembav1.ListObjectsRequest{})
	if len(all) != 1501 || all["cond"] != pembav1.Decision_DECISION_CONDITIONAL || last.GetCount() != 1501 ||
		last.GetCursor() != "" || last.GetConsistencyToken() == "" {
		t.Errorf("got %d listed, last %v, want 1501 objects, a token and no cursor", len(all), last)
	}

	if some, _ := list(&pembav1.ListObjectsRequest{IdPrefix: "00"}); len(some) != 100 {
		t.Errorf("got %d by prefix, want 100", len(some))
	}
	if none, last := list(&pembav1.ListObjectsRequest{CountOnly: true}); len(none) != 0 || last.GetCount() != 1501 || last.GetConditionalCount() != 1 {
		t.Errorf("count %v, want 1501 with 1 conditional, and no objects", last)
	}

	page, last := list(&pembav1.ListObjectsRequest{Limit: 700})
	rest, _ := list(&pembav1.ListObjectsRequest{Cursor: last.GetCursor()})
	if len(page) != 700 || len(rest) != 801 {
		t.Errorf("pages of %d and %d, want 700 and 801", len(page), len(rest))
	}
}

func TestExplain_OverGRPC(t *testing.T) {
	f := openWith(t, "doc:a#viewer@group:g#member", "group:g#member@user:ann", `doc:b#viewer@user:eve[adult:{"minimum":18}]`)
	explain := func(query, context string) *pembav1.ExplainResponse {
		t.Helper()
		check := checkRequest(t, query)
		check.ContextJson = context
		reply, err := f.permissions.Explain(deadline(t), &pembav1.ExplainRequest{Check: check})
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	allowed := explain("doc:a#view@user:ann", "")
	if allowed.GetResult().GetDecision() != pembav1.Decision_DECISION_ALLOWED || !strings.Contains(allowed.GetText(), "group:g#member") ||
		allowed.GetTrace().GetOutcome() != pembav1.ExplainStep_OUTCOME_ALLOWED || allowed.GetTrace().GetKind() != pembav1.ExplainStep_KIND_PERMISSION {
		t.Errorf("got %v, want an allowed permission", allowed)
	}
	if denied := explain("doc:a#view@user:bob", ""); denied.GetResult().GetDecision() != pembav1.Decision_DECISION_DENIED {
		t.Errorf("got %v, want denied", denied)
	}
	if open := explain("doc:b#view@user:eve", ""); open.GetResult().GetDecision() != pembav1.Decision_DECISION_CONDITIONAL ||
		!cmp.Equal(open.GetResult().GetMissingContext(), []string{"age"}) {
		t.Errorf("got %v, want age as the missing context", open)
	}
	failed := explain("doc:b#view@user:eve", `{"age": "old"}`)
	if failed.GetResult().GetDecision() != pembav1.Decision_DECISION_UNSPECIFIED || failed.GetError().GetReason() != "INVALID_CONTEXT" {
		t.Errorf("got %v, want INVALID_CONTEXT and no decision", failed)
	}
	tree, err := f.permissions.Expand(deadline(t), &pembav1.ExpandRequest{Object: &pembav1.Object{Type: "doc", Id: "a"}, Permission: "view", Depth: -1})
	if err != nil || tree.GetTree().GetKind() != pembav1.ExpandNode_KIND_PERMISSION || !strings.Contains(tree.GetText(), "user:ann") {
		t.Errorf("got %v, %v, want the tree of a permission with user:ann", tree, err)
	}
}

// The constants of package authz must have the same numbers as the enums in the .proto files, because
// protoTree and protoStep convert them with a plain type conversion.
func TestKinds_HaveTheSameNumbersOnTheWire(t *testing.T) {
	// Package graph has shorter names for some constants.
	short := strings.NewReplacer("ARROW_ALL", "ALL", "ALREADY_EXPANDED", "SEEN", "OMITTED", "CUT", "USERSET_SELF", "MEMBER", "ERROR", "FAILED")
	lower := func(prefix string, name string) string {
		return strings.ToLower(short.Replace(strings.TrimPrefix(name, prefix)))
	}
	for n, name := range pembav1.ExpandNode_Kind_name {
		if n > 0 && authz.TreeKind(n).String() != lower("KIND_", name) {
			t.Errorf("%s is %s, want the same name", name, authz.TreeKind(n))
		}
	}
	for n, name := range pembav1.ExplainStep_Kind_name {
		if n > 0 && graph.StepKind(n).String() != lower("KIND_", name) {
			t.Errorf("%s is %s, want the same name", name, graph.StepKind(n))
		}
	}
	for n, name := range pembav1.ExplainStep_Outcome_name {
		if n > 0 && authz.Outcome(n).String() != lower("OUTCOME_", name) {
			t.Errorf("%s is %s, want the same name", name, authz.Outcome(n))
		}
	}
	words := map[authz.ChangeKind]string{
		schema.Widened: "widened", schema.Narrowed: "narrowed", schema.Added: "added", schema.Removed: "removed", schema.Changed: "changed",
	}
	for n, name := range pembav1.SchemaChange_Kind_name {
		if n > 0 && words[authz.ChangeKind(n-1)] != lower("KIND_", name) {
			t.Errorf("%s is %s, want the same name", name, authz.ChangeKind(n-1))
		}
	}
}

func TestWatch_StalledClientIsCutOffWhereItCanResume(t *testing.T) {
	f, s := openWithShortStall(t)
	ctx, cancel := context.WithCancel(deadline(t))
	defer cancel()

	watch, err := f.tuples.Watch(ctx, &pembav1.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first, err := watch.Recv()
	if err != nil {
		t.Fatal(err)
	}

	const rounds, each = 40, 500
	for i := range rounds {
		var texts []string
		for j := range each {
			texts = append(texts, fmt.Sprintf("doc:%d-%d#viewer@user:somebody-with-a-name-that-takes-room", i, j))
		}
		f.touch(t, texts...)
	}
	for used(s, guard.LimitStreams) > 0 && ctx.Err() == nil { // until the server gives up
		runtime.Gosched()
	}

	seen, token, before := 0, first.GetConsistencyToken(), ""
	follow := func(w grpc.ServerStreamingClient[pembav1.WatchResponse]) (err error) {
		part := 0
		for seen < rounds*each {
			reply, err := w.Recv()
			if err != nil {
				return err
			}
			part += len(reply.GetChanges())
			// Only the last message of a revision has a token.
			if reply.GetConsistencyToken() != "" {
				seen, part, token, before = seen+part, 0, reply.GetConsistencyToken(), token
			}
		}
		return nil
	}

	err = follow(watch)
	if err == nil {
		t.Error("a client that took nothing was not cut off")
	}
	for ; err != nil; err = follow(watch) {
		// The last message may still arrive just as the server gives up, so either token is correct.
		if told := metadataOf(err)["consistency_token"]; reason(err) != "SLOW_READER" || (told != token && told != before) {
			t.Fatalf("cut off with %v at %s, last seen %s, want SLOW_READER at the last or the previous token", err, told, token)
		}
		watch, err = f.tuples.Watch(ctx, &pembav1.WatchRequest{StartToken: token})
		if err != nil {
			t.Fatal(err)
		}
	}

	if seen != rounds*each {
		t.Errorf("got %d changes seen, want %d", seen, rounds*each)
	}
}

func TestTenants_OverGRPC(t *testing.T) {
	f := open(t)
	made, err := f.tenants.CreateTenant(deadline(t), &pembav1.CreateTenantRequest{Name: "acme"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Tenant: "acme", Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	if _, err := f.schemas.ReadSchema(deadline(t), &pembav1.ReadSchemaRequest{Tenant: "acme", Consistency: atLeast(made.GetConsistencyToken())}); err != nil {
		t.Fatal(err)
	}
	page, err := f.tenants.ListTenants(deadline(t), &pembav1.ListTenantsRequest{PageSize: 1})
	if err != nil || len(page.GetTenants()) != 1 || page.GetTenants()[0].GetName() != "acme" {
		t.Fatal(page, err)
	}
	page, err = f.tenants.ListTenants(deadline(t), &pembav1.ListTenantsRequest{PageToken: page.GetNextPageToken()})
	if err != nil || len(page.GetTenants()) != 1 || page.GetTenants()[0].GetName() != "default" || page.GetNextPageToken() != "" {
		t.Fatal(page, err)
	}
	if _, err := f.tenants.DeleteTenant(deadline(t), &pembav1.DeleteTenantRequest{Name: "acme"}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		err  error
		want failure
	}{
		{second(f.tenants.DeleteTenant(deadline(t), &pembav1.DeleteTenantRequest{Name: "acme"})), failure{codes.NotFound, "TENANT_NOT_FOUND", "name", true}},
		{second(f.tenants.CreateTenant(deadline(t), &pembav1.CreateTenantRequest{Name: "default"})),
			failure{codes.AlreadyExists, "TENANT_ALREADY_EXISTS", "name", true}},
		{second(f.tenants.CreateTenant(deadline(t), &pembav1.CreateTenantRequest{})), failure{codes.InvalidArgument, "MISSING_FIELD", "name", true}},
		{second(f.tenants.ListTenants(deadline(t), &pembav1.ListTenantsRequest{PageSize: 5000})),
			failure{codes.InvalidArgument, "REQUEST_TOO_LARGE/item_count", "page_size", true}},
	} {
		if diff := cmp.Diff(c.want, failureOf(c.err)); diff != "" {
			t.Error(diff)
		}
	}
}

func second[T any](_ T, err error) error { return err }

func TestStreamCheck_RejectsAnEmptyRequest(t *testing.T) {
	f, _ := openServer(t)
	stream := f.checkStream(t)
	if err := stream.Send(&pembav1.StreamCheckRequest{Id: 7}); err != nil {
		t.Fatal(err)
	}
	got, err := stream.Recv()
	if err != nil || got.GetId() != 7 || got.GetError().GetReason() != "MISSING_FIELD" || got.GetError().GetField() != "request" {
		t.Errorf("got %v, %v; want MISSING_FIELD for the question of request 7", got, err)
	}
}

// A tenant that has only the sufficient tuples of an explanation must reach the same decision.
func TestExplain_ReturnsSufficientTuples(t *testing.T) {
	f := open(t)
	writeSchema := func(tenant string) {
		t.Helper()
		if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Tenant: tenant, Schema: `definition user {}
definition group { relation member: user }
definition doc {
  relation viewer: user | group#member
  relation banned: user
  relation parent: doc
  permission view = viewer - banned
  permission view_all = parent.all(view)
}`}); err != nil {
			t.Fatal(err)
		}
	}
	writeSchema("")
	f.touch(t, "doc:a#viewer@group:g#member", "group:g#member@user:ann", "group:g#member@user:bob", "doc:a#banned@user:bob",
		"doc:c#parent@doc:a", "doc:c#parent@doc:b", "doc:d#parent@doc:a")

	for i, c := range []struct {
		query string
		// want is the expected number of tuples, or -1 if the number is not checked.
		want int
	}{
		{"doc:a#view@user:ann", 2}, {"doc:a#view@user:bob", 3}, {"doc:a#view@user:eve", 0}, {"doc:d#view_all@user:ann", 3}, {"doc:c#view_all@user:ann", -1},
	} {
		check := checkRequest(t, c.query)
		why, err := f.permissions.Explain(deadline(t), &pembav1.ExplainRequest{Check: check, IncludeSufficientTuples: true})
		if err != nil {
			t.Fatal(err)
		}

		found := why.GetSufficientTuples().GetTuples()
		if c.want >= 0 && (why.GetSufficientTuples() == nil || len(found) != c.want) {
			t.Errorf("%s: got %v, want %d tuples", c.query, why.GetSufficientTuples(), c.want)
		}
		if why.GetSufficientTuples() == nil {
			continue
		}

		check.Tenant = fmt.Sprint("alone-", i)
		if _, err := f.tenants.CreateTenant(deadline(t), &pembav1.CreateTenantRequest{Name: check.Tenant}); err != nil {
			t.Fatal(err)
		}
		writeSchema(check.Tenant)

		write := &pembav1.WriteRequest{Tenant: check.Tenant}
		for _, one := range found {
			write.Updates = append(write.Updates, &pembav1.Update{Operation: pembav1.Update_OPERATION_TOUCH, Tuple: one})
		}
		if len(found) > 0 {
			if _, err := f.tuples.Write(deadline(t), write); err != nil {
				t.Fatal(err)
			}
		}

		alone, err := f.permissions.Check(deadline(t), check)
		if err != nil || alone.GetDecision() != why.GetResult().GetDecision() {
			t.Errorf("%s: %v with %v alone, %v; want %v", c.query, alone.GetDecision(), found, err, why.GetResult().GetDecision())
		}
	}
}
