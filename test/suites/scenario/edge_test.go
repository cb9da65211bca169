package scenario

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/authzed/authzed-go/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/internal/unixnano"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

var plaintext = grpc.WithTransportCredentials(insecure.NewCredentials())

// openEdge starts an edge that follows a's node, and returns a connection to the edge.
func (a *api) openEdge(t *testing.T, permissions ...string) *grpc.ClientConn {
	t.Helper()
	edge, err := server.Open(a.ctx, server.Config{Log: harness.Discard, MaxStaleness: time.Hour, CacheSize: 1 << 20,
		Edge: server.EdgeConfig{Follow: []string{a.addr}, Tenants: []string{"default"}, Permissions: permissions}})
	harness.NoError(t, err)
	conn := harness.Must(grpc.NewClient(edge.Addr(), plaintext))
	t.Cleanup(func() {
		conn.Close()
		harness.NoError(t, edge.Close())
	})
	return conn
}

func isNotServedByEdge(err error) bool {
	return err != nil && strings.HasSuffix(err.Error(), "ask the cluster")
}

// TestScenarios_Edges runs every file with the native API and with SpiceDB's client, sending the queries to
// an edge.
func TestScenarios_Edges(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a node for each scenario; the short run does that for the native API only")
	}
	for _, name := range []string{"native", "spicedb"} {
		t.Run(name, func(t *testing.T) {
			served := 0
			rerun(t, func(t *testing.T) Engine {
				a := openAPI(t)
				r := &router{api: a, t: t, served: &served, edge: a.openEdge(t), openedAt: a.now.Load()}
				options := []grpc.DialOption{plaintext, grpc.WithUnaryInterceptor(r.unary), grpc.WithStreamInterceptor(r.stream)}
				conn, client := harness.Must(grpc.NewClient(a.addr, options...)), harness.Must(authzed.NewClient(a.addr, options...))
				t.Cleanup(func() {
					conn.Close()
					client.Close()
				})
				a.permissions = pembav1.NewPermissionServiceClient(conn)
				if name == "spicedb" {
					return &spiceAPI{a, client}
				}
				return a
			})
			if served < 250 {
				t.Errorf("the edges have answered %d questions, want at least 250", served)
			}
		})
	}
}

// A router sends a connection's queries to an edge, and all other requests to the node.
type router struct {
	api *api
	t   *testing.T
	// edge is the connection to the current edge, which was started when the node's clock showed openedAt.
	// isReopened is true if this edge replaced an earlier one, and therefore lacks the first revisions.
	edge       *grpc.ClientConn
	openedAt   int64
	isReopened bool
	served     *int
}

var queryMethod = regexp.MustCompile(`^/pemba.v1.PermissionService/|/(CheckPermission|CheckBulkPermissions|LookupResources|LookupSubjects)$`)

// statedTime matches the current time in an explanation. That time varies on an edge, whose clock keeps
// running.
var statedTime = regexp.MustCompile(`it is \d\S+Z`)

// edgeFor returns the edge that should serve a method, or nil if the node must serve it.
func (r *router) edgeFor(method string) *grpc.ClientConn {
	now := r.api.now.Load()
	// A scenario may stop the node's clock just before an expiry. The clock of an edge keeps running.
	if !queryMethod.MatchString(method) || now%int64(time.Second) != 0 {
		return nil
	}
	if now != r.openedAt {
		// The old edge would learn the new time only with its next ping.
		r.edge, r.openedAt, r.isReopened = r.api.openEdge(r.t), now, true
	}
	return r.edge
}

// wasServedByEdge reports whether the edge handled the request itself, even if the result is an error.
func (r *router) wasServedByEdge(err error) bool {
	if isNotServedByEdge(err) && r.isReopened {
		return false
	}
	*r.served++
	return true
}

func (r *router) unary(ctx context.Context, method string, in, out any, node *grpc.ClientConn, invoke grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	if edge := r.edgeFor(method); edge != nil {
		if err := edge.Invoke(ctx, method, in, out); r.wasServedByEdge(err) {
			if e, ok := out.(*pembav1.ExplainResponse); ok {
				e.Text = statedTime.ReplaceAllString(e.GetText(), "it is "+unixnano.Format(r.openedAt))
			}
			return err
		}
	}
	return invoke(ctx, method, in, out, node)
}

func (r *router) stream(
	ctx context.Context, d *grpc.StreamDesc, node *grpc.ClientConn, method string, open grpc.Streamer, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	openAtNode := func() (grpc.ClientStream, error) { return open(ctx, d, node, method) }
	edge := r.edgeFor(method)
	if edge == nil {
		return openAtNode()
	}
	s, err := edge.NewStream(ctx, d, method)
	return &routedStream{ClientStream: s, router: r, openAtNode: openAtNode}, err
}

// A routedStream retries its request on the node if the edge rejects it.
type routedStream struct {
	grpc.ClientStream
	router     *router
	openAtNode func() (grpc.ClientStream, error)
	// request is nil after the first response.
	request any
}

func (s *routedStream) SendMsg(m any) error {
	s.request = m
	return s.ClientStream.SendMsg(m)
}

func (s *routedStream) RecvMsg(m any) error {
	err, request := s.ClientStream.RecvMsg(m), s.request
	s.request = nil
	if request == nil || s.router.wasServedByEdge(err) {
		return err
	}
	if s.ClientStream, err = s.openAtNode(); err != nil {
		return err
	}
	// If sending fails, RecvMsg returns the reason.
	_ = s.ClientStream.SendMsg(request)
	_ = s.CloseSend()
	return s.ClientStream.RecvMsg(m)
}

// TestOracle_Edges compares the checks of a complete and of a partial edge with the oracle. Some tuples of each random
// world reach the edges in their snapshots, and the others as changes.
func TestOracle_Edges(t *testing.T) {
	first, duration := harness.Simulation(t)
	seeds := uint64(30)
	if testing.Short() {
		seeds = 4
	}

	for seed, start := first, time.Now(); seed < first+seeds || time.Since(start) < duration; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r, a := rand.New(rand.NewPCG(seed, 0)), openAPI(t)
			a.SetTime(random.Begin + 5*int64(time.Second))
			s := random.Schema(r, random.Everything)
			_, _, err := a.Schema(schema.Print(s), false)
			harness.NoError(t, err)
			w := harness.Must(oracle.NewWorld(s, random.Tuples(r, s, 100, false)))

			write := func(op store.Op, tuples []tuple.Tuple) {
				var updates []store.Update
				for _, t := range tuples {
					if op == store.OpDelete {
						t.Caveat, t.Context, t.ExpireTime = "", "", tuple.Expiry{}
					}
					updates = append(updates, store.Update{Op: op, Tuple: t})
				}
				if len(updates) > 0 {
					harness.Must(a.Write(updates, nil, nil))
				}
			}

			half, deleted := len(w.Tuples)/2, len(w.Tuples)/8
			write(store.OpTouch, w.Tuples[:half])

			var permissions []string
			for _, d := range s.Definitions {
				for _, relation := range d.Relations {
					permissions = append(permissions, d.Name+"#"+relation.Name)
				}
			}
			listed := []string{permissions[r.IntN(len(permissions))], permissions[r.IntN(len(permissions))]}
			complete, partial := a.openEdge(t), a.openEdge(t, listed...)

			write(store.OpTouch, w.Tuples[half:])
			write(store.OpDelete, w.Tuples[:deleted])
			w.Tuples = w.Tuples[deleted:]

			q := graph.Query{Subjects: []tuple.Subject{random.Subject(r, s)}, Context: random.Context(r, s)}
			for _, permission := range permissions {
				harness.NoError(t, a.compareWithOracle(complete, w, q, permission))
				err := a.compareWithOracle(partial, w, q, permission)
				if isListed := slices.Contains(listed, permission); (isListed && err != nil) || (!isListed && !isNotServedByEdge(err)) {
					t.Errorf("%s on the edge that copies %v: got the error %v", permission, listed, err)
				}
			}
		})
	}
}

var oracleValues = map[pembav1.Decision]oracle.Value{
	pembav1.Decision_DECISION_UNSPECIFIED: oracle.Failed, pembav1.Decision_DECISION_DENIED: oracle.Denied,
	pembav1.Decision_DECISION_ALLOWED: oracle.Allowed, pembav1.Decision_DECISION_CONDITIONAL: oracle.Conditional,
}

// compareWithOracle asks an edge about a permission, written TYPE#NAME, on all objects, with the subject and the context of q.
func (a *api) compareWithOracle(edge *grpc.ClientConn, w *oracle.World, q graph.Query, permission string) error {
	typ, name, _ := strings.Cut(permission, "#")
	request := &pembav1.BatchCheckRequest{Consistency: consistency("")}
	for _, o := range random.Objects(typ) {
		request.Items = append(request.Items,
			&pembav1.BatchCheckItem{Object: protoObject(o), Permission: name, Subject: protoSubject(q.Subjects[0]), ContextJson: contextText(q.Context)})
	}
	reply, err := pembav1.NewPermissionServiceClient(edge).BatchCheck(a.ctx, request)
	if err != nil {
		return err
	}
	q.Now = reply.GetDecisionTime().AsTime().UnixNano()
	table := oracle.Solve(w, &q)
	for i, o := range random.Objects(typ) {
		if want := table[oracle.Atom{Object: o, Relation: name}].Value(); oracleValues[reply.GetResults()[i].GetDecision()] != want {
			return fmt.Errorf("%s#%s@%s: got %v, want %v", o, name, q.Subjects[0], reply.GetResults()[i], want)
		}
	}
	return nil
}
