//go:build external

package openfga_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
	"github.com/pemba-authz/pemba/test/process"
)

// startOpenFGA starts the real server. Its lists must not end at their deadline on a busy machine.
func startOpenFGA(t *testing.T) *openfgatest.Endpoint {
	grpcAddr, httpAddr := freeport.Addr(), freeport.Addr()
	cmd := exec.Command(pathOf(t, "OPENFGA_BINARY"), "run", "--grpc-addr", grpcAddr, "--http-addr", httpAddr, "--log-level", "error",
		"--playground-enabled=false", "--metrics-enabled=false", "--request-timeout", "1m", "--listObjects-deadline", "1m", "--listUsers-deadline", "1m")
	process.Start(t, cmd)
	e := openfgatest.Dial(t, grpcAddr, httpAddr)
	_, err := e.API.ListStores(t.Context(), &fga.ListStoresRequest{}, grpc.WaitForReady(true))
	harness.NoError(t, err)
	return e
}

// TestCompare_Edges confirms that a real OpenFGA server returns the values that TestResponses_MatchOpenFGA
// expects.
func TestCompare_Edges(t *testing.T) {
	theirs := startOpenFGA(t)
	checkValidatorCodes(t, theirs)
	checkReadOrder(t, theirs)
}

// TestCompare gives random models and acyclic data to pemba and to OpenFGA. Both must accept the same models
// and return the same results. Where an OpenFGA list contradicts OpenFGA's own checks, the checks are
// authoritative. PEMBA_SEED reproduces a run, and PEMBA_MODELS sets the number of valid models.
func TestCompare(t *testing.T) {
	ours, _ := openfgatest.Open(t, server.Config{})
	theirs := startOpenFGA(t)
	seed, _ := strconv.ParseUint(cmp.Or(os.Getenv("PEMBA_SEED"), fmt.Sprint(time.Now().Unix())), 10, 64)
	models, _ := strconv.Atoi(cmp.Or(os.Getenv("PEMBA_MODELS"), "100"))
	t.Logf("PEMBA_SEED=%d", seed)
	counts := map[string]int{}
	for ; counts["valid models"] < models && !t.Failed(); seed++ {
		w := newWorld(seed)
		a, b := w.install(ours), w.install(theirs)
		fail := func(what string, got, want any) {
			t.Helper()
			t.Errorf("PEMBA_SEED=%d: %s: pemba says %v, OpenFGA %v\n%s\n%s", seed, what, got, want, w.text, strings.Join(w.tuples, "\n"))
		}
		if status.Code(a.err) != status.Code(b.err) {
			fail("model", a.err, b.err)
		}
		if a.err != nil || b.err != nil {
			counts["invalid models"]++
			continue
		}
		counts["valid models"]++
		for _, q := range w.queries() {
			got, want := q.invoke(a), q.invoke(b)
			if got != want && q.byChecks != nil && got == q.byChecks(b) {
				q.kind, want = q.kind+" in which OpenFGA contradicts its checks", got
			}
			counts[q.kind]++
			if got != want {
				fail(q.kind+" "+q.text, got, want)
				break
			}
		}
	}
	t.Log(counts)
}

// A world is a random model with tuples. A tuple's user comes before its object in objects.
type world struct {
	*rand.Rand
	text    string
	allowed map[string][]string // the types of users, by "type#relation"
	objects []string
	tuples  []string // object#relation@user[ with CONDITION]
}

var (
	worldTypes     = []string{"team", "folder", "doc"}
	worldRelations = []string{"r0", "r1", "r2", "r3"}
	worldUsers     = []string{"user:ann", "user:bob", "user:cat"}
)

func (w *world) pick(from []string) string { return from[w.IntN(len(from))] }

func newWorld(seed uint64) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), text: "type user\n", allowed: map[string][]string{}}
	for _, typ := range worldTypes {
		w.allowed[typ+"#parent"] = slices.Compact([]string{w.pick(worldTypes), w.pick(worldTypes) + w.condition()})
		w.text += fmt.Sprintf("type %s\n  relations\n    define parent: [%s]\n", typ, strings.Join(w.allowed[typ+"#parent"], ", "))
		for i, relation := range worldRelations {
			w.text += fmt.Sprintf("    define %s: %s\n", relation, w.expression(typ, i, 0, true))
		}
		w.objects = append(w.objects, typ+":1", typ+":2", typ+":3")
	}
	w.text += "condition small(x: int, limit: int) { x < limit }\n"
	w.Shuffle(len(w.objects), func(i, j int) { w.objects[i], w.objects[j] = w.objects[j], w.objects[i] })
	for i := range w.objects {
		for _, relation := range append([]string{"parent"}, worldRelations...) {
			w.addTuples(i, relation)
		}
	}
	return w
}

func (w *world) condition() string { return w.pick([]string{"", "", "", " with small"}) }

// expression returns a definition for the relation with an index. Only its first operand may be direct.
func (w *world) expression(typ string, index, depth int, isFirst bool) string {
	if depth < 2 && w.IntN(5) < 3-depth {
		text := w.expression(typ, index, depth+1, isFirst) + w.pick([]string{" or ", " or ", " and ", " but not "}) + w.expression(typ, index, depth+1, false)
		if depth > 0 {
			return "(" + text + ")"
		}
		return text
	}
	switch n := w.IntN(100); {
	case isFirst && (index == 0 || n < 70):
		types := []string{"user" + w.condition()}
		for range w.IntN(3) {
			types = append(types, w.pick([]string{"user", "user:*", w.pick(worldTypes) + "#" + w.pick(worldRelations)})+w.condition())
		}
		types = slices.Compact(slices.Sorted(slices.Values(types)))
		w.allowed[typ+"#"+worldRelations[index]] = types
		return "[" + strings.Join(types, ", ") + "]"
	case n == 99:
		return w.pick(worldRelations) // perhaps a cycle
	case index > 0 && n%3 > 0:
		return w.pick(worldRelations[:index])
	}
	return w.pick(worldRelations[:index+1]) + " from parent"
}

// addTuples adds random tuples to one relation of an object. It never combines a wildcard with a user's tuple if
// either has a condition. OpenFGA's results for such data can vary, because one of its query plans keeps only one
// tuple per object before it evaluates the conditions.
func (w *world) addTuples(object int, relation string) {
	typ, _, _ := strings.Cut(w.objects[object], ":")
	seen := map[string]bool{}
	var hasUser, hasConditionalUser bool // the allowed types are sorted, so users come before wildcards
	for _, allowed := range w.allowed[typ+"#"+relation] {
		kind, condition, _ := strings.Cut(allowed, " ")
		userType, userRelation, _ := strings.Cut(kind, "#")
		for _, user := range slices.Concat(worldUsers, []string{"user:*"}, w.objects[:object]) {
			fits := (strings.HasPrefix(user, userType+":") && user != "user:*") || user == kind
			user = strings.TrimSuffix(user+"#"+userRelation, "#")
			if user == "user:*" && (hasConditionalUser || (hasUser && condition != "")) {
				continue
			}
			if fits && !seen[user] && w.IntN(5) < 2 {
				seen[user] = true
				if kind == "user" {
					hasUser = true
					hasConditionalUser = hasConditionalUser || condition != ""
				}
				w.tuples = append(w.tuples, strings.TrimSpace(fmt.Sprintf("%s#%s@%s %s", w.objects[object], relation, user, condition)))
			}
		}
	}
}

// An installed is a world that has been loaded into a store on one server.
type installed struct {
	*openfgatest.Endpoint
	store string
	// err is the error of writing the model.
	err error
}

func number(name string, n int) *structpb.Struct {
	return &structpb.Struct{Fields: map[string]*structpb.Value{name: structpb.NewNumberValue(float64(n))}}
}

func (w *world) install(e *openfgatest.Endpoint) installed {
	ctx := e.T.Context()
	store, err := e.API.CreateStore(ctx, &fga.CreateStoreRequest{Name: "random"})
	harness.NoError(e.T, err)
	if _, err := e.API.WriteAuthorizationModel(ctx, openfgatest.ModelOf(e.T, store.GetId(), w.text)); err != nil {
		return installed{err: err}
	}
	var keys []*fga.TupleKey
	for i, text := range w.tuples {
		text, isConditional := strings.CutSuffix(text, " with small")
		keys = append(keys, openfgatest.KeyFrom(text))
		if isConditional {
			keys[i].Condition = &fga.RelationshipCondition{Name: "small", Context: number("limit", i%3)}
		}
	}
	for part := range slices.Chunk(keys, 100) {
		_, err := e.API.Write(ctx, &fga.WriteRequest{StoreId: store.GetId(), Writes: &fga.WriteRequestWrites{TupleKeys: part}})
		harness.NoError(e.T, err)
	}
	return installed{Endpoint: e, store: store.GetId()}
}

type query struct {
	kind, text string
	invoke     func(installed) string
	// byChecks computes the expected result from individual checks. It is nil if the query is itself a check.
	byChecks func(installed) string
}

func sorted(items []string, err error) string {
	slices.Sort(items)
	return fmt.Sprint(items, err)
}

// describeNode formats an expansion node whose parent has the operator above. It normalizes the nesting of
// equal operators and the order of parent objects.
func describeNode(n *fga.UsersetTree_Node, above string) string {
	operator, children := "union", n.GetUnion().GetNodes()
	switch leaf := n.GetLeaf(); {
	case leaf != nil:
		var parents []string
		for _, c := range leaf.GetTupleToUserset().GetComputed() {
			parents = append(parents, c.GetUserset())
		}
		return fmt.Sprint(n.GetName(), leaf.GetUsers().GetUsers(), leaf.GetComputed().GetUserset(), leaf.GetTupleToUserset().GetTupleset(), sorted(parents, nil))
	case n.GetDifference() != nil:
		operator, above, children = "difference", "", []*fga.UsersetTree_Node{n.GetDifference().GetBase(), n.GetDifference().GetSubtract()}
	case n.GetIntersection() != nil:
		operator, children = "intersection", n.GetIntersection().GetNodes()
	}
	var operands []string
	for _, child := range children {
		operands = append(operands, describeNode(child, operator))
	}
	if operator == above {
		return strings.Join(operands, ", ")
	}
	return operator + "(" + strings.Join(operands, ", ") + ")"
}

func (w *world) queries() (all []query) {
	for range 20 {
		object, relation, context := w.pick(w.objects), w.pick(worldRelations), number("x", w.IntN(2))
		typ, id, _ := strings.Cut(object, ":")
		user := w.pick(append([]string{"user:*", "user:zoe", w.pick(w.objects) + "#" + w.pick(worldRelations)}, worldUsers...))
		text := fmt.Sprintf("%s#%s@%s with %v", object, relation, user, context.AsMap())
		check := func(s installed, object, user string) string {
			key := &fga.CheckRequestTupleKey{Object: object, Relation: relation, User: user}
			r, err := s.API.Check(s.T.Context(), &fga.CheckRequest{StoreId: s.store, TupleKey: key, Context: context})
			return fmt.Sprint(r.GetAllowed(), err)
		}
		const allowed = "true <nil>"
		all = append(all, query{kind: "checks", text: text, invoke: func(s installed) string { return check(s, object, user) }})
		all = append(all, query{kind: "expansions", text: text, invoke: func(s installed) string {
			r, err := s.API.Expand(s.T.Context(), &fga.ExpandRequest{StoreId: s.store, TupleKey: &fga.ExpandRequestTupleKey{Object: object, Relation: relation}})
			return fmt.Sprint(describeNode(r.GetTree().GetRoot(), ""), err)
		}})
		all = append(all, query{kind: "lists of objects", text: text, invoke: func(s installed) string {
			r, err := s.API.ListObjects(s.T.Context(), &fga.ListObjectsRequest{StoreId: s.store, Type: typ, Relation: relation, User: user, Context: context})
			return sorted(r.GetObjects(), err)
		}, byChecks: func(s installed) string {
			return sorted(slices.DeleteFunc(slices.Clone(w.objects), func(o string) bool { return !strings.HasPrefix(o, typ) || check(s, o, user) != allowed }), nil)
		}})
		all = append(all, query{kind: "lists of users", text: text, invoke: func(s installed) string {
			r, err := s.API.ListUsers(s.T.Context(), &fga.ListUsersRequest{
				StoreId: s.store, Object: &fga.Object{Type: typ, Id: id}, Relation: relation, UserFilters: []*fga.UserTypeFilter{{Type: "user"}}, Context: context,
			})
			var users []string
			for _, u := range r.GetUsers() {
				users = append(users, "user:"+cmp.Or(u.GetObject().GetId(), "*"))
			}
			if slices.Contains(users, "user:*") { // the servers differ in which other users they list beside the wildcard
				users = slices.DeleteFunc(users, func(u string) bool { return u != "user:*" && check(s, object, u) == allowed })
			}
			return sorted(users, err)
		}, byChecks: func(s installed) string {
			if check(s, object, "user:zoe") == allowed {
				return sorted([]string{"user:*"}, nil)
			}
			return sorted(slices.DeleteFunc(slices.Clone(worldUsers), func(u string) bool { return check(s, object, u) != allowed }), nil)
		}})
	}
	return all
}
