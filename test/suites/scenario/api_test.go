package scenario

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/native"
	"github.com/pemba-authz/pemba/api/spicedb"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/graph"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// TestScenarios_NativeAPI runs every file over gRPC against a durable node.
func TestScenarios_NativeAPI(t *testing.T) {
	rerun(t, func(t *testing.T) Engine { return openAPI(t) })
}

// api runs commands on a single node through the native API.
type api struct {
	ctx         context.Context
	now         *atomic.Int64
	permissions pembav1.PermissionServiceClient
	tuples      pembav1.TupleServiceClient
	schemas     pembav1.SchemaServiceClient
	addr        string
	unsupported bool // the file has used a command that the API does not have
}

func openAPI(t *testing.T) *api {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	a := &api{ctx: ctx, now: &atomic.Int64{}}
	a.now.Store(Begin.UnixNano())
	quiet := slog.New(slog.DiscardHandler)
	backend := testnode.OpenBackend(t, cluster.Config{HeartbeatTimeout: 10 * time.Millisecond, HistoryRetention: -1, Now: a.now.Load})
	server := guard.New(guard.Config{Log: quiet})
	service := backend.Service(t, authz.Options{Now: a.now.Load})
	native.Register(server, native.Config{Service: service, Heartbeat: 10 * time.Millisecond})
	spicedb.Register(server, spicedb.Config{Service: service, Checkpoints: 10 * time.Millisecond})
	server.SetReady(true)
	conn := serve(t, server)
	a.addr = conn.Target()
	a.permissions = pembav1.NewPermissionServiceClient(conn)
	a.tuples = pembav1.NewTupleServiceClient(conn)
	a.schemas = pembav1.NewSchemaServiceClient(conn)
	return a
}

func serve(t *testing.T, s *guard.Server) *grpc.ClientConn {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(lis) }()
	conn, err := grpc.NewClient(lis.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		conn.Close()
		if err := errors.Join(s.Shutdown(context.Background()), <-served); err != nil {
			t.Errorf("shut down: %v", err)
		}
	})
	return conn
}

// Skips reports whether the API cannot express the command d. The API has no per-query limits, no queries
// with several subjects and no unchecked schema writes. After an unchecked write, the rest of the file is
// skipped too.
func (a *api) Skips(d *datadriven.TestData) bool {
	a.unsupported = a.unsupported || d.HasArg("unchecked")
	limited := d.HasArg("depth") || d.HasArg("reads") || d.HasArg("contextual")
	return a.unsupported || limited || (d.Cmd == "check" && subjectSet.MatchString(d.Input))
}

// SetTime sets the clock of node and service.
func (a *api) SetTime(now int64) { a.now.Store(now) }

func (a *api) Schema(source string, _ bool) (string, []string, error) {
	r, err := a.schemas.WriteSchema(a.ctx, &pembav1.WriteSchemaRequest{Schema: source})
	var warnings []string
	for _, w := range r.GetWarnings() {
		warnings = append(warnings, "warning: "+w.GetMessage())
	}
	return r.GetConsistencyToken(), warnings, err
}

func (a *api) Write(updates []store.Update, pre []store.Precondition, since []string) (string, error) {
	request := &pembav1.WriteRequest{}
	for _, u := range updates {
		op := map[store.Op]pembav1.Update_Operation{
			store.OpCreate:  pembav1.Update_OPERATION_CREATE,
			store.OpTouch:   pembav1.Update_OPERATION_TOUCH,
			store.OpDelete:  pembav1.Update_OPERATION_DELETE,
			store.OpReplace: pembav1.Update_OPERATION_REPLACE,
		}[u.Op]
		request.Updates = append(request.Updates, &pembav1.Update{Operation: op, Tuple: protoTuple(u.Tuple)})
	}
	for i, p := range pre {
		request.Preconditions = append(request.Preconditions, protoPrecondition(p, since[i]))
	}
	r, err := a.tuples.Write(a.ctx, request)
	return r.GetConsistencyToken(), err
}

func (a *api) Check(at string, q graph.Query) (graph.Result, error) {
	request := &pembav1.CheckRequest{
		Object: protoObject(q.Object), Permission: q.Permission, Subject: protoSubject(q.Subjects[0]), Consistency: consistency(at),
	}
	if q.Context != nil {
		text, err := json.Marshal(q.Context)
		if err != nil {
			return graph.Result{}, err
		}
		request.ContextJson = string(text)
	}
	for _, t := range q.Contextual {
		request.ContextualTuples = append(request.ContextualTuples, protoTuple(t))
	}
	r, err := a.permissions.Check(a.ctx, request)
	if err != nil {
		return graph.Result{}, err
	}
	decision, ok := map[pembav1.Decision]graph.Decision{
		pembav1.Decision_DECISION_ALLOWED:     graph.Allowed,
		pembav1.Decision_DECISION_DENIED:      graph.Denied,
		pembav1.Decision_DECISION_CONDITIONAL: graph.Conditional,
	}[r.GetDecision()]
	if !ok {
		return graph.Result{}, errors.New("an answer without a decision")
	}
	return graph.Result{Decision: decision, Missing: r.GetMissingContext()}, nil
}

func (a *api) Read(at string, f tuple.Filter) ([]tuple.Tuple, error) {
	stream, err := a.tuples.Read(a.ctx, &pembav1.ReadRequest{Filter: protoFilter(f), Consistency: consistency(at)})
	if err != nil {
		return nil, err
	}
	var out []tuple.Tuple
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return slices.Clip(out), nil
		}
		if err != nil {
			return nil, err
		}
		for _, p := range r.GetTuples() {
			out = append(out, tupleOf(p))
		}
	}
}
