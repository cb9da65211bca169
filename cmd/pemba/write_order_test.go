package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/internal/unixnano"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// TestOracle_ChangesInStepsFailClosed runs writes, imports, deletions and their undo in steps of one or two
// tuples, on random schemas with exclusions. Unless the command prints a warning, no intermediate revision
// may allow anything that both the initial and the final state deny. The oracle decides what is allowed.
func TestOracle_ChangesInStepsFailClosed(t *testing.T) {
	seed, length := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)
	c := &crash{t: t, rand: rand.New(rand.NewPCG(seed, 2)), dir: t.TempDir()}
	c.start()
	defer c.kill()
	validated, end := 0, time.Now().Add(length)
	for round := 0; validated < 80 || time.Now().Before(end); round++ {
		w := newSteppedWorld(c, round)
		w.run(w.randomTuples(), "tuple", "write", "-", "--batch-size", "10000")
		batch := fmt.Sprint(1 + c.rand.IntN(2))
		from := w.token()
		validated += w.judge(func() string {
			if round%2 == 0 {
				return w.run(w.randomTuples(), "tuple", "write", "-", "--batch-size", batch)
			}
			return w.run(w.randomTuples(), "import", "-", "--batch-size", batch)
		})
		validated += w.judge(func() string { return w.run(w.someStored(), "tuple", "delete", "-", "--batch-size", batch) })
		to := w.token()
		validated += w.judge(func() string { return w.run("", "tuple", "undo", from, to, "--yes", "--batch-size", batch) })
		if before, now := w.state(from), w.state(w.token()); !maps.Equal(before, now) {
			t.Fatalf("undo leaves\n%v\ninstead of\n%v", now, before)
		}
		validated += w.judge(func() (output string) {
			typ := w.schema.Definitions[c.rand.IntN(len(w.schema.Definitions))].Name
			for output == "" || (strings.HasSuffix(strings.Split(output, "\nundo with")[0], "there may be more") && !strings.Contains(output, "warning")) {
				output = w.run("", "tuple", "delete", "--filter", typ, "--allow-broad-filter", "--limit", batch)
			}
			return output
		})
	}
}

// TestCrash_AnInterruptedImportFailsClosed kills client and server during an import whose bans come last.
func TestCrash_AnInterruptedImportFailsClosed(t *testing.T) {
	seed, _ := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)
	c := &crash{t: t, rand: rand.New(rand.NewPCG(seed, 3)), dir: t.TempDir()}
	c.start()

	const source = "definition user {}\ndefinition doc { relation viewer: user; relation banned: user; permission view = viewer - banned }"
	var grants, bans strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&grants, "  doc:%d#viewer@user:ann\n", i)
		if i%100 == 0 {
			fmt.Fprintf(&bans, "  doc:%d#banned@user:ann\n", i)
		}
	}
	file := filepath.Join(c.dir, "policy.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "schema: %q\nrelationships: |-\n%s%s", source, &grants, &bans), 0o600); err != nil {
		t.Fatal(err)
	}

	w := &steppedWorld{c: c, tenant: "default"}
	w.schema, _ = schema.Parse(source)
	w.run(source, "schema", "write", "-")
	watch, err := pb.NewTupleServiceClient(c.conn).Watch(t.Context(), &pb.WatchRequest{StartToken: w.token()})
	if err != nil {
		t.Fatal(err)
	}

	client := c.client("import", file, "--batch-size", "2")
	for seen, limit := 0, 50+c.rand.IntN(200); seen < limit; {
		reply, err := watch.Recv()
		if err != nil {
			t.Fatal(err)
		}
		seen += len(reply.GetChanges())
	}

	c.kill()
	_ = client.cmd.Process.Kill()
	_ = client.cmd.Wait()
	c.start()
	defer c.kill()
	halfway := w.allowed(w.state(w.token()))

	output := w.run("", "import", file, "--resume", "--allow", "tuples")
	if strings.Contains(output, "warning") || !strings.Contains(output, "not counted") {
		t.Errorf("the import did not resume quietly: %s", output)
	}

	after := w.allowed(w.state(w.token()))
	for access := range halfway {
		if !after[access] {
			t.Errorf("the interrupted import allows %s", access)
		}
	}
	if len(halfway) == 0 || len(after) != 3000-30 {
		t.Errorf("%d documents are allowed halfway, %d in the end", len(halfway), len(after))
	}
}

// A steppedWorld is a tenant whose revisions are checked by the oracle.
type steppedWorld struct {
	c      *crash
	tenant string
	schema *schema.Schema
	// query supplies the context and the time for all checks.
	query graph.Query
}

func newSteppedWorld(c *crash, round int) *steppedWorld {
	w := &steppedWorld{c: c, tenant: fmt.Sprint("t", round), schema: random.Schema(c.rand, random.Kinds{Negation: true, Traits: round%3 == 0})}
	w.query = graph.Query{Context: random.Context(c.rand, w.schema), Now: random.Time(c.rand)}
	if status, _, stderr := pemba("", "tenant", "create", w.tenant, "--addr", c.addr); status != cli.ExitOK {
		c.t.Fatal(stderr)
	}
	w.run(schema.Print(w.schema), "schema", "write", "-")
	return w
}

// run returns what a command prints on standard error.
func (w *steppedWorld) run(stdin string, args ...string) string {
	w.c.t.Helper()
	status, _, stderr := pemba(stdin, append(args, "--addr", w.c.addr, "--tenant", w.tenant, "--timeout", "1m")...)
	if status != cli.ExitOK {
		w.c.t.Fatalf("%v: %s", args, stderr)
	}
	return stderr
}

// century is added to the expiries of random worlds, so that no tuple expires during the test.
const century = int64(100 * 365 * 24 * time.Hour)

func (w *steppedWorld) randomTuples() string {
	var text strings.Builder
	for _, t := range random.Tuples(w.c.rand, w.schema, 5+w.c.rand.IntN(25), false) {
		if !t.ExpireTime.IsZero() {
			t.ExpireTime = unixnano.Expiry(t.ExpireTime.UnixNano() + century)
		}
		fmt.Fprintln(&text, t)
	}
	return text.String()
}

func (w *steppedWorld) someStored() string {
	var lines []string
	for _, t := range w.state(w.token()) {
		lines = append(lines, t.String()+"\n")
	}
	slices.Sort(lines)
	w.c.rand.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	return strings.Join(lines[:len(lines)/3], "")
}

func (w *steppedWorld) token() string {
	reply, err := pb.NewSchemaServiceClient(w.c.conn).ReadSchema(w.c.t.Context(), &pb.ReadSchemaRequest{Tenant: w.tenant})
	if err != nil {
		w.c.t.Fatal(err)
	}
	return reply.GetConsistencyToken()
}

func (w *steppedWorld) state(token string) map[tuple.Key]tuple.Tuple {
	state := map[tuple.Key]tuple.Tuple{}
	stream, err := pb.NewTupleServiceClient(w.c.conn).Export(w.c.t.Context(), &pb.ExportRequest{Tenant: w.tenant, Consistency: cli.Exactly(token)})
	for err == nil {
		var reply *pb.ExportResponse
		reply, err = stream.Recv()
		for _, m := range reply.GetTuples() {
			state[tuplepb.From(m).Key()] = tuplepb.From(m)
		}
	}
	if !errors.Is(err, io.EOF) {
		w.c.t.Fatal(err)
	}
	return state
}

// allowed returns all permissions that the oracle allows in a state.
func (w *steppedWorld) allowed(state map[tuple.Key]tuple.Tuple) map[string]bool {
	world, err := oracle.NewWorld(w.schema, slices.Collect(maps.Values(state)))
	if err != nil {
		w.c.t.Fatal(err)
	}
	subjects := map[tuple.Subject]bool{}
	for _, t := range state {
		if t.Subject.Relation == "" && !t.Subject.IsWildcard() {
			subjects[t.Subject] = true
		}
	}
	out := map[string]bool{}
	for subject := range subjects {
		w.addAllowed(out, world, subject)
	}
	return out
}

func (w *steppedWorld) addAllowed(to map[string]bool, world *oracle.World, subject tuple.Subject) {
	q := w.query
	q.Subjects, q.Now = []tuple.Subject{subject}, q.Now+century
	for atom, bounds := range oracle.Solve(world, &q) {
		if r := w.schema.Definition(atom.Object.Type).Relation(atom.Relation); r != nil && r.IsPermission() && bounds.Value() == oracle.Allowed {
			to[fmt.Sprint(atom.Object, " ", atom.Relation, " ", subject)] = true
		}
	}
}

// judge runs a command and checks all revisions that it has written. It returns 1 if the command has written
// several revisions without a warning, and otherwise 0, so that callers can count the meaningful runs.
func (w *steppedWorld) judge(command func() (output string)) int {
	from := w.token()
	output := command()
	if strings.Contains(output, "warning: no order") {
		return 0
	}
	states := w.states(from, w.token())
	if len(states) < 3 {
		return 0
	}
	// Every state names the same objects and subjects, so that the oracle evaluates the same checks.
	named := map[tuple.Object]bool{}
	for _, state := range states {
		for k := range state {
			named[k.Object], named[k.Subject.Object()] = true, true
		}
	}
	allowed := func(state map[tuple.Key]tuple.Tuple) map[string]bool {
		padded := maps.Clone(state)
		for o := range named {
			if t := (tuple.Tuple{Object: o, Relation: "undefined", Subject: tuple.Subject{Type: o.Type, ID: o.ID}}); o.ID != tuple.Wildcard {
				padded[t.Key()] = t
			}
		}
		return w.allowed(padded)
	}
	before, after := allowed(states[0]), allowed(states[len(states)-1])
	for i, state := range states[1 : len(states)-1] {
		for access := range allowed(state) {
			if !before[access] && !after[access] {
				w.c.t.Fatalf("write %d allows %s\n%s\nbefore: %v\nthen: %v\nafter: %v\n%s", i+1, access,
					schema.Print(w.schema), states[0], state, states[len(states)-1], output)
			}
		}
	}
	return 1
}

// states returns the tuples at the revision from, and at each revision in (from, to] that changes any tuple.
func (w *steppedWorld) states(from, to string) []map[tuple.Key]tuple.Tuple {
	states, last := []map[tuple.Key]tuple.Tuple{w.state(from)}, w.state(to)
	ctx, cancel := context.WithCancel(w.c.t.Context())
	defer cancel()
	watch, err := pb.NewTupleServiceClient(w.c.conn).Watch(ctx, &pb.WatchRequest{Tenant: w.tenant, StartToken: from})
	for err == nil && !maps.Equal(states[len(states)-1], last) {
		var reply *pb.WatchResponse
		if reply, err = watch.Recv(); len(reply.GetChanges()) > 0 {
			states = append(states, w.state(reply.GetConsistencyToken()))
		}
	}
	if err != nil {
		w.c.t.Fatal(err)
	}
	return states
}
