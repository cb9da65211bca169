package authz

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

const suspensions = `
definition user {}
definition org {
	relation member: user
	relation suspended: user | user:*
}
definition project {
	relation org: org
	permission member = org->member
	permission suspended = org->suspended
}
definition group { relation member: user | group#member }
definition doc {
	relation project: project
	relation editor: user
	relation guest: user | user:* | group#member
	relation banned: user | group#member
	relation required: group
	permission edit = ((editor & project->member) + guest) - (banned + project->suspended)
	permission approve = required.all(member)
}`

// newTenant returns the world of a new tenant with a schema.
func (w *world) newTenant(name, source string) *world {
	w.t.Helper()
	harness.Must(w.CreateTenant(w.t.Context(), ann, name))
	if _, _, err := w.in(name).open().Schemas().Write(w.t.Context(), ann, WriteSchemaRequest{Source: source}); err != nil {
		w.t.Fatal(err)
	}
	return w.in(name)
}

// storedAt returns all tuples at a revision, or at the newest one if revision is 0.
func (w *world) storedAt(revision uint64) []tuple.Tuple {
	return slices.Collect(harness.Must(w.cluster.Store().View(w.open().name.stored, revision)).Tuples(tuple.Filter{}))
}

// deleteObject returns the sorted kept tuples of a deletion, or the reason of its error. It fails the test unless exactly the
// reported tuples are gone, and all others that name the object are reported as kept.
func (w *world) deleteObject(r DeleteObjectRequest) string {
	w.t.Helper()
	want := w.storedAt(0)
	var kept []string
	err := w.open().DeleteObject(w.t.Context(), ann, r, func(removal *Removal) error {
		for _, k := range removal.Kept {
			kept = append(kept, k.String())
		}
		want = slices.DeleteFunc(want, func(t tuple.Tuple) bool {
			isDeleted := slices.Contains(removal.Deleted, t)
			isNamed := t.Object == r.Object || t.Subject.Object() == r.Object
			if isKept := slices.Contains(kept, t.String()); isNamed != (isDeleted != isKept) {
				w.t.Errorf("deleting %s: got deleted=%t and kept=%t for %s", r.Object, isDeleted, isKept, t)
			}
			return isDeleted && !r.DryRun
		})
		return nil
	})
	if got := w.storedAt(0); !slices.Equal(got, want) {
		w.t.Errorf("deleting %s: got the tuples %v and the error %v, want %v", r.Object, got, err, want)
	}
	if err != nil {
		return reasonOf(w.t, err)
	}
	slices.Sort(kept)
	return strings.Join(kept, " ")
}

func TestDeleteObject_KeepsOnlyWhatMayLiftABan(t *testing.T) {
	root := newWorld(t)
	const (
		linked      = "doc:a#project@project:p project:p#org@org:o"
		project     = linked + " doc:b#project@project:p doc:b#editor@user:eve org:o#member@user:eve "
		bannedGroup = "doc:a#banned@group:g#member group:g#member@user:eve"
	)
	for i, c := range []struct{ object, tuples, want string }{
		{"group:g", "group:g#member@user:ann group:g#member@group:g#member doc:a#guest@group:g#member doc:a#required@group:g", ""},
		{"doc:a", project + bannedGroup + " doc:a#guest@user:* doc:a#banned@user:bob", ""},
		{"project:p", project + "org:o#suspended@user:eve doc:a#guest@user:bob", ""},
		{"project:p", project + "org:o#suspended@user:eve doc:a#guest@user:eve", linked},
		{"project:p", project + "org:o#suspended@user:* doc:a#guest@user:bob", linked},
		{"group:g", bannedGroup + " doc:a#guest@user:bob doc:a#banned@user:bob", ""},
		{"group:g", bannedGroup + " doc:a#guest@user:* doc:b#guest@group:g#member", bannedGroup},
		// The group h may be deleted concurrently, so its ban does not count.
		{"group:g", bannedGroup + " doc:a#guest@user:eve doc:a#banned@group:h#member group:h#member@user:eve", bannedGroup},
		{"group:g", "doc:a#required@group:g doc:a#required@group:h group:h#member@user:eve group:g#member@user:bob", "doc:a#required@group:g"},
		{"user:eve", "doc:a#banned@user:eve doc:b#guest@user:eve", "doc:a#banned@user:eve"},
	} {
		w := root.newTenant(fmt.Sprint("t", i), suspensions)
		harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, strings.Fields(c.tuples)...)}))
		object := harness.Must(tuple.ParseObject(c.object))
		for _, dryRun := range []bool{true, false} {
			if got := w.deleteObject(DeleteObjectRequest{Object: object, DryRun: dryRun}); got != c.want {
				t.Errorf("case %d: got %q kept, want %q", i, got, c.want)
			}
		}
		if got := w.deleteObject(DeleteObjectRequest{Object: object, AllowAccessGain: true}); got != "" {
			t.Errorf("case %d: got %q kept although gains are allowed, want nothing", i, got)
		}
	}
}

func TestDeleteObject_RejectsAnythingButOneObject(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:*")
	for object, want := range map[tuple.Object]string{
		{Type: "doc"}: "INVALID_FIELD", {ID: "a"}: "INVALID_FIELD", {Type: "user", ID: "*"}: "INVALID_FIELD", {Type: "dog", ID: "a"}: "UNKNOWN_TYPE",
	} {
		if got := w.deleteObject(DeleteObjectRequest{Object: object}); got != want {
			t.Errorf("%s: got %q, want %s", object, got, want)
		}
	}
}

func TestDeleteObject_KeepsManagedGrantsAndTheirBans(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:mia", "doc:a#banned@user:mia")
	w.register()
	r := DeleteObjectRequest{Object: tuple.Object{Type: "doc", ID: "a"}}
	for _, want := range []string{"doc:a#banned@user:mia doc:a#viewer@user:mia", "doc:a#viewer@user:mia"} {
		if got := w.deleteObject(r); got != want {
			t.Errorf("%+v: got %q kept, want %q", r, got, want)
		}
		r.AllowAccessGain = true
	}
}

func TestDeleteObject_KeepsTheBansOfOlderModels(t *testing.T) {
	s := newStoreWorld(t)
	w := s.in(s.id)
	const ban = "doc:a#banned@group:g#member group:g#member@user:mia"
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("1"), Schema: bans}))
	tuples := strings.Fields(ban + " doc:a#viewer@user:* doc:b#viewer@group:g#member")
	harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, tuples...)}))
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("2"), Schema: secondModel}))
	if got := w.deleteObject(DeleteObjectRequest{Object: tuple.Object{Type: "group", ID: "g"}}); got != ban {
		t.Errorf("got %q kept, want %q", got, ban)
	}
}

func TestDeleteObject_RefusesOnlyAnUnsafeOrder(t *testing.T) {
	w := newWorld(t)
	w.schema(suspensions)
	deleteAtOnce(t, 1)
	w.touch("project:p#org@org:o", "org:o#suspended@user:eve", "org:o#member@user:eve", "doc:p#project@project:p", "doc:q#project@project:p",
		"doc:p#editor@user:eve", "doc:c#guest@user:*", "doc:c#banned@user:eve", "doc:c#banned@user:bob",
		// Each of x and y grants one document and is banned from the other, so g must be emptied before it leaves them.
		"group:g#member@user:eve", "group:g#member@user:bob", "group:x#member@group:g#member", "group:y#member@group:g#member",
		"doc:a#guest@group:x#member", "doc:a#banned@group:y#member", "doc:b#guest@group:y#member", "doc:b#banned@group:x#member",
		// Mia can only leave both at once.
		"group:x#member@user:mia", "group:y#member@user:mia")
	for _, c := range []struct {
		object    string
		allowGain bool
		want      string
	}{{"project:p", false, ""}, {"doc:c", false, ""}, {"group:g", false, ""}, {"user:mia", false, "NOT_ATOMIC"}, {"user:mia", true, ""}} {
		if got := w.deleteObject(DeleteObjectRequest{Object: harness.Must(tuple.ParseObject(c.object)), AllowAccessGain: c.allowGain}); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestDeleteObject_StopsWhenTheSchemaChanges(t *testing.T) {
	deleteAtOnce(t, 1)
	for writes, want := range []string{"PRECONDITION_FAILED", "PARTLY_DELETED"} {
		w := newWorld(t)
		w.touch("doc:a#viewer@user:ann", "doc:a#viewer@user:bob")
		s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			if attempt == writes+1 {
				w.schema(docs + "\ndefinition other {}")
			}
			return propose()
		})
		err := defaultTenant(t, s).DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: tuple.Object{Type: "doc", ID: "a"}}, nil)
		if got := reasonOf(t, err); got != want || len(w.all()) != 2-writes {
			t.Errorf("after %d writes: got %s with %v left, want %s", writes, got, w.all(), want)
		}
	}
}

func TestRemoval_ReportsTuplesWrittenDuringTheCall(t *testing.T) {
	for _, isOffboarding := range []bool{false, true} {
		w := newWorld(t)
		w.schema(suspensions)
		w.touch("doc:a#editor@user:eve", "doc:b#banned@user:eve")
		tn := defaultTenant(t, w.hooked(func(_ int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			w.touch("doc:a#guest@user:eve", "doc:a#guest@user:bob")
			return propose()
		}))
		var got []string
		use := func(r *Removal) error {
			for _, kept := range r.Kept {
				got = append(got, kept.String())
			}
			return nil
		}
		eve := tuple.Subject{Type: "user", ID: "eve"}
		if isOffboarding {
			request := OffboardRequest{Subject: eve, SkipPreview: true}
			harness.NoError(t, tn.Reviews().Offboard(t.Context(), ann, request, func(o *Offboarding) error { return use(&o.Removal) }))
		} else {
			harness.NoError(t, tn.DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: eve.Object()}, use))
		}
		if want := []string{"doc:b#banned@user:eve", "doc:a#guest@user:eve"}; !slices.Equal(got, want) {
			t.Errorf("offboarding=%t: got %v kept, want %v", isOffboarding, got, want)
		}
	}
}

// schemaWithBans returns a random schema in which many exclusions depend on other objects. With random.Schema alone,
// a deletion hardly ever lifts a ban.
func schemaWithBans(r *rand.Rand) *schema.Schema {
	var expr func(depth int, leaves ...string) string
	expr = func(depth int, leaves ...string) string {
		if depth == 0 || r.IntN(2) == 0 {
			return leaves[r.IntN(len(leaves))]
		}
		return fmt.Sprintf("(%s %c %s)", expr(depth-1, leaves...), "++-&"[r.IntN(4)], expr(depth-1, leaves...))
	}
	const subjects = "user | user:* | user with old_enough | user with expiration | group#member | group#member with expiration"
	return harness.Must(schema.Parse(fmt.Sprintf(`use expiration
use chained_arrows
caveat old_enough(age int, limit int) { age >= limit }
definition user {}
definition group {
	relation member: user | user with expiration | user with old_enough | group#member
	relation lead: user
	permission active = %[2]s
}
definition folder {
	relation team: group
	relation viewer: %[1]s
	permission view = %[3]s
}
definition doc {
	relation parent: folder | folder with expiration
	relation viewer: %[1]s
	relation banned: user | group#member | group#active | folder#view
	permission view = %[4]s - %[5]s
}`, subjects, expr(1, "member", "lead"), expr(2, "viewer", "team->active", "team.all(member)"),
		expr(1, "viewer", "viewer", "parent->view", "parent.all(view)"), expr(2, "banned", "parent->view", "parent->team->lead", "parent.all(viewer)"))))
}

// No write of a deletion gives any subject a relation or permission, in any context and at any later time, unless that was accepted.
func TestDeleteObject_NobodyGainsOnRandomWorlds(t *testing.T) {
	// The shift keeps the random expiries in the future.
	const shift = int64(100 * 365 * 24 * time.Hour)
	root := newWorld(t)
	counts := map[string]int{}
	oracletest.ForEachSeed(t, 240, func(seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := random.Schema(r, random.Kinds{Negation: true, NegativeCycles: seed%4 == 0, Traits: seed%3 == 0, Dense: seed%2 == 0})
		if seed%5 != 0 {
			s = schemaWithBans(r)
		}
		var request WriteRequest
		for _, tp := range random.Tuples(r, s, 60+r.IntN(140), false) {
			if tp.Expires != 0 {
				tp.Expires += shift
			}
			request.Updates = append(request.Updates, Update{Op: Touch, Tuple: tp})
		}
		if len(request.Updates) == 0 {
			return
		}
		w := root.newTenant(fmt.Sprint("t", seed), schema.Print(s))
		harness.Must(w.open().Write(t.Context(), ann, request))
		truth := harness.Must(oracle.NewWorld(s, nil))
		for i := range 3 {
			deleteAtOnce(t, []int{1, 2, 4, store.MaxUpdates}[r.IntN(4)])
			deletion := DeleteObjectRequest{Object: request.Updates[r.IntN(len(request.Updates))].Tuple.Object, AllowAccessGain: i == 1}
			start := w.cluster.Store().Revision()
			switch outcome := w.deleteObject(deletion); {
			case outcome == "":
				counts["complete"]++
			case outcome == "NOT_ATOMIC" && !deletion.AllowAccessGain:
				counts["refused"]++
			case strings.Contains(outcome, "#") && !deletion.AllowAccessGain:
				counts["kept"]++
			default:
				t.Fatalf("seed %d: %+v: got %s", seed, deletion, outcome)
			}
			for _, user := range append(random.Objects("user"), random.Subject(r, s).Object()) {
				subject := tuple.Subject{Type: user.Type, ID: user.ID}
				q := &graph.Question{Subjects: []tuple.Subject{subject}, Now: random.Time(r) + shift, Context: random.Context(r, s)}
				if gain := w.findGain(truth, q, start); gain != "" && deletion.AllowAccessGain {
					counts["accepted gain"]++
				} else if gain != "" {
					t.Fatalf("seed %d: deleting %s gives %s %s\n%s\n%v", seed, deletion.Object, subject, gain, schema.Print(s), w.storedAt(start))
				}
			}
		}
	})
	t.Log(counts)
	for _, outcome := range []string{"complete", "kept", "refused", "accepted gain"} {
		if want := oracletest.MinCases(3); counts[outcome] < want {
			t.Errorf("got the outcome %q %d times, want at least %d", outcome, counts[outcome], want)
		}
	}
}

// findGain describes an access that the oracle finds at a revision after start, but not at start. It returns "" if there is none.
func (w *world) findGain(truth *oracle.World, q *graph.Question, start uint64) string {
	truth.Tuples = w.storedAt(start)
	before := oracle.Solve(truth, q)
	for revision := start + 1; revision <= w.cluster.Store().Revision(); revision++ {
		truth.Tuples = w.storedAt(revision)
		for atom, bounds := range oracle.Solve(truth, q) {
			if was, is := before[atom].Value(), bounds.Value(); is != oracle.Failed && oracletest.Rank[is] > oracletest.Rank[was] {
				return fmt.Sprintf("%v (%v instead of %v) at write %d", atom, is, was, revision-start)
			}
		}
	}
	return ""
}
