package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// TestHistory_LocalDecisionsMatchTheServer sends random checks to the server during random writes and schema
// changes. A full and a partial replica must reach the same decisions at the token and time of each response.
// PEMBA_SIM sets the duration. A two-minute run makes more than 100,000 checks during 20,000 writes.
func TestHistory_LocalDecisionsMatchTheServer(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.schema(schemas[0])
	replicas := []*Replica{w.open(Config{}), w.open(Config{Permissions: []string{"document#view"}})}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var writes atomic.Int64
	ended := make(chan error, 1)
	go func() { ended <- w.writeRandomly(ctx, &writes) }()

	checked, repeated := 0, make([]int, len(replicas))
	seen := map[client.Decision]int{}
	isDone := func() bool { // the test continues until it has seen the rare decisions
		return (checked >= 2000 && writes.Load() >= 200 && len(seen) == 3 && slices.Min(repeated) >= checked/2) || checked >= 100_000
	}
	if text := os.Getenv("PEMBA_SIM"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatalf("PEMBA_SIM: %v", err)
		}
		end := time.Now().Add(d)
		isDone = func() bool { return time.Now().After(end) }
	}

	r := rand.New(rand.NewPCG(1, 1))
	for !isDone() {
		q := make([]client.Check, 10)
		for i := range q {
			q[i] = randomQuery(r)
		}
		want, err := w.BatchCheck(within(t), q)
		if err != nil {
			t.Fatal(err)
		}
		for _, result := range want.Results {
			checked++
			seen[result.Decision]++
		}

		for i, replica := range replicas {
			got, ok := repeat(t, replica, q, want)
			if !ok {
				continue // the replica was reloaded at a later revision
			}
			for j, result := range want.Results {
				repeated[i]++
				if got.Results[j].Err != nil || decisions[got.Results[j].Decision] != result.Decision || !slices.Equal(got.Results[j].Missing, result.MissingContext) {
					t.Fatalf("%v at %s, %v: server %+v, copy %d %+v", q[j], want.ConsistencyToken, want.DecisionTime, result, i, got.Results[j])
				}
			}
		}
	}

	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}

	t.Logf("%d questions during %d writes: %v; repeated %v", checked, writes.Load(), seen, repeated)
	for i, n := range repeated {
		if n < checked/2 {
			t.Errorf("copy %d has repeated only %d of %d answers", i, n, checked)
		}
	}
	if len(seen) != 3 {
		t.Errorf("decisions %v", seen)
	}

	for _, replica := range replicas {
		if s := replica.Status(); s.Lost > 0 {
			t.Errorf("lost changes: %+v", s)
		}
	}
}

// repeat evaluates the checks in q locally, at the token and time of the server's response. ok is false if
// the replica has since been reloaded from a later snapshot.
func repeat(t *testing.T, r *Replica, q []client.Check, response client.BatchCheckResponse) (a authz.BatchResult, ok bool) {
	t.Helper()
	ctx := within(t)
	if err := r.Wait(ctx); err != nil {
		t.Fatal(err)
	}
	d := r.follower.Replica()
	if d == nil {
		return a, false
	}
	reader := authz.NewReader(dataset{d}, r.config.Tenant, r.checker, authz.Options{Now: func() int64 { return response.DecisionTime.UnixNano() }})
	request := authz.BatchRequest{Consistency: authz.Consistency{Mode: authz.Exactly, Token: response.ConsistencyToken}}
	for _, one := range q {
		query, _, _ := queryOf(one.Object, one.Permission, one.Subject, one.Context, nil)
		request.Queries = append(request.Queries, query)
	}
	for {
		a, err := reader.BatchCheck(ctx, request)
		switch {
		case err == nil:
			return a, true
		case errors.Is(err, errBehind) && r.follower.Replica() == d && ctx.Err() == nil: // the change is on its way
		case errors.Is(err, store.ErrHorizon), r.follower.Replica() != d:
			return a, false
		default:
			t.Fatal(err)
		}
	}
}

// objects is the number of objects of each type.
const objects = 6

func randomQuery(r *rand.Rand) client.Check {
	q := client.Check{
		Object: tuple.Object{Type: "document", ID: fmt.Sprint(r.IntN(objects))}, Permission: "view",
		Subject: tuple.Subject{Type: "user", ID: fmt.Sprint(r.IntN(objects))},
	}
	if r.IntN(4) == 0 {
		q.Subject = tuple.Subject{Type: "group", ID: fmt.Sprint(r.IntN(objects)), Relation: "member"}
	}
	if r.IntN(2) == 0 {
		q.Context = map[string]any{"age": 17 + r.IntN(2)}
	}
	return q
}

// schemas are the schemas that writeRandomly switches between. In the last one, documents depend on invoices.
var schemas = func() []string {
	all := strings.Replace(docs, "relation parent: folder\n", "relation parent: folder\n  relation bill: invoice\n", 1)
	return []string{
		all, strings.Replace(all, " - banned", "", 1), strings.Replace(all, "viewer + parent->view", "viewer", 1),
		strings.Replace(all, "viewer + parent->view", "viewer + parent->view + bill->pay", 1),
	}
}()

// writeRandomly writes tuples, some of which expire soon, and other schemas until ctx ends.
func (w *world) writeRandomly(ctx context.Context, writes *atomic.Int64) error {
	r := rand.New(rand.NewPCG(2, 2))
	kinds := strings.Fields(`document#folder@folder document#viewer@user document#viewer@user document#banned@user folder#parent@folder
		folder#viewer@user folder#viewer@group folder#bill@invoice group#member@user group#member@group invoice#payer@user`)
	for ctx.Err() == nil {
		if writes.Add(1)%40 == 0 {
			if _, err := pb.NewSchemaServiceClient(w.Conn()).WriteSchema(ctx, &pb.WriteSchemaRequest{Schema: schemas[r.IntN(len(schemas))]}); err != nil &&
				ctx.Err() == nil {
				return err
			}
			continue
		}
		var request client.WriteRequest
		for i := range 1 + r.IntN(3) {
			object, subject, _ := strings.Cut(kinds[r.IntN(len(kinds))], "@")
			typ, relation, _ := strings.Cut(object, "#")
			t := tuple.Tuple{
				Object: tuple.Object{Type: typ, ID: fmt.Sprint(r.IntN(objects/3)*3 + i)}, Relation: relation,
				Subject: tuple.Subject{Type: subject, ID: fmt.Sprint(r.IntN(objects))},
			}
			switch {
			case subject == "group":
				t.Subject.Relation = "member"
			case object == "document#viewer" && r.IntN(3) > 0:
				t.Caveat = "adult"
			case object == "document#banned", object == "folder#viewer" && subject == "user":
				t.ExpireTime = tuple.ExpireAt(time.Now().Add(time.Duration(r.IntN(300)) * time.Millisecond))
			}
			if r.IntN(5) == 0 {
				request.Touch = append(request.Touch, t)
			} else {
				request.Delete = append(request.Delete, t)
			}
		}
		if _, err := w.Write(ctx, request); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
