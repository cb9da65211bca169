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
	"github.com/pemba-authz/pemba/internal/unixnano"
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
	relation partner: user | org
	permission visit = partner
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
	relation reviewers: group
	permission review = reviewers->member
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

// names reports whether t has o on either side.
func names(t tuple.Tuple, o tuple.Object) bool { return t.Object == o || t.Subject.Object() == o }

// reportOf returns the deleted and the kept tuples of r. It fails the test if they do not match r's counts.
func reportOf(t testing.TB, r *Removal) (deleted, kept []tuple.Tuple) {
	t.Helper()
	harness.NoError(t, r.EachDeleted(t.Context(), func(chunk []tuple.Tuple) error {
		deleted = append(deleted, chunk...)
		return nil
	}))
	harness.NoError(t, r.EachKept(t.Context(), func(chunk []KeptTuple) error {
		for _, k := range chunk {
			kept = append(kept, k.Tuple)
		}
		return nil
	}))
	if len(deleted) != r.DeletedCount || len(kept) != r.KeptCount {
		t.Errorf("got %d deleted and %d kept tuples, want %d and %d", len(deleted), len(kept), r.DeletedCount, r.KeptCount)
	}
	return deleted, kept
}

// deleteObject returns the reason of a deletion's error, if any, followed by the sorted tuples that still name the object. After
// a success, it fails the test unless exactly the reported tuples are gone, and all others that name the object are reported as kept.
func (w *world) deleteObject(r DeleteObjectRequest) string {
	w.t.Helper()
	before := w.storedAt(0)
	var deleted, kept []tuple.Tuple
	err := w.open().DeleteObject(w.t.Context(), ann, r, func(removal *Removal) error {
		deleted, kept = reportOf(w.t, removal)
		return nil
	})
	after := w.storedAt(0)
	var left []string
	for _, t := range before {
		isGone, isDeleted, isKept := !slices.Contains(after, t), slices.Contains(deleted, t), slices.Contains(kept, t)
		isReported := names(t, r.Object) == (isDeleted != isKept) && isGone == (isDeleted && !r.DryRun)
		if (err == nil && !isReported) || (isGone && (r.DryRun || !names(t, r.Object))) {
			w.t.Errorf("%+v: got gone=%t, deleted=%t and kept=%t for %s", r, isGone, isDeleted, isKept, t)
		}
		if names(t, r.Object) && !isGone && !isDeleted {
			left = append(left, t.String())
		}
	}
	slices.Sort(left)
	if err != nil {
		left = slices.Insert(left, 0, reasonOf(w.t, err))
	}
	return strings.Join(left, " ")
}

// manage registers a sync for some shapes.
func (w *world) manage(shapes ...string) {
	w.t.Helper()
	if _, _, err := w.open().Syncs().Register(w.t.Context(), ann, RegisterSyncRequest{Name: "shop", Shapes: shapes, Source: "main"}); err != nil {
		w.t.Fatal(err)
	}
}

func TestDeleteObject_Rules(t *testing.T) {
	root := newWorld(t)
	const (
		inherited   = "INHERITED_BAN "
		managed     = "MANAGED_RELATION "
		bannedGroup = "doc:a#banned@group:g#member group:g#member@user:eve"
		links       = "doc:a#project@project:p project:p#org@org:o"
	)
	// want is the outcome of the deletion, and wantForced is the outcome of a retry with AllowAccessGain.
	for i, c := range []struct{ object, tuples, managedShape, want, wantForced string }{
		{"user:eve", bannedGroup + " doc:a#guest@user:* doc:b#guest@group:g#member doc:b#editor@user:eve", "", "", ""},
		{"user:eve", "doc:a#banned@user:eve doc:b#guest@user:eve", "", "doc:a#banned@user:eve", ""},
		{"doc:a", links + " " + bannedGroup + " doc:a#guest@user:* doc:a#banned@user:bob doc:a#required@group:g", "", "", ""},
		{"group:g", "group:g#member@user:ann group:g#member@group:g#member doc:a#guest@group:g#member doc:a#reviewers@group:g", "", "", ""},

		{"group:g", bannedGroup, "", inherited + bannedGroup, ""},
		{"group:g", "group:h#member@group:g#member", "", inherited + "group:h#member@group:g#member", ""},
		{"group:g", "doc:a#required@group:g doc:a#reviewers@group:g", "", inherited + "doc:a#required@group:g doc:a#reviewers@group:g", ""},
		{"project:p", links, "", inherited + links, ""},
		// A rejected deletion removes only the plain grant.
		{"org:o", "project:p#org@org:o org:o#member@user:eve org:x#partner@org:o", "", inherited + "org:o#member@user:eve project:p#org@org:o", ""},

		// Eve must stay in the banned group as long as she is a guest.
		{"user:eve", bannedGroup + " doc:a#guest@user:eve doc:b#editor@user:eve", "doc#guest@user",
			managed + "doc:a#guest@user:eve group:g#member@user:eve", managed + "doc:a#guest@user:eve group:g#member@user:eve"},
		{"user:eve", "group:g#member@user:eve", "group#member@user", managed + "group:g#member@user:eve", managed + "group:g#member@user:eve"},
		{"doc:a", "doc:a#banned@user:eve doc:a#guest@user:eve", "doc#guest@user",
			managed + "doc:a#banned@user:eve doc:a#guest@user:eve", managed + "doc:a#banned@user:eve doc:a#guest@user:eve"},
		{"user:eve", "doc:a#banned@user:eve doc:a#guest@user:eve", "doc#banned@user", "doc:a#banned@user:eve", "doc:a#banned@user:eve"},
		{"project:p", "doc:a#project@project:p", "doc#project@project", inherited + "doc:a#project@project:p", managed + "doc:a#project@project:p"},
	} {
		w := root.newTenant(fmt.Sprint("t", i), suspensions)
		harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, strings.Fields(c.tuples)...)}))
		if c.managedShape != "" {
			w.manage(c.managedShape)
		}
		object := harness.Must(tuple.ParseObject(c.object))
		reason, _, _ := strings.Cut(c.want, " ")
		if got := w.deleteObject(DeleteObjectRequest{Object: object, DryRun: true}); got != c.want && !strings.HasPrefix(got, reason+" ") {
			t.Errorf("case %d: got %q in a dry run, want %q", i, got, reason)
		}
		if got := w.deleteObject(DeleteObjectRequest{Object: object}); got != c.want {
			t.Errorf("case %d: got %q, want %q", i, got, c.want)
		}
		if got := w.deleteObject(DeleteObjectRequest{Object: object, AllowAccessGain: true}); got != c.wantForced {
			t.Errorf("case %d: got %q with AllowAccessGain, want %q", i, got, c.wantForced)
		}
	}
}

func TestDeleteObject_RejectionsNameTheNextStep(t *testing.T) {
	w := newWorld(t)
	w.schema(suspensions)
	w.touch("doc:a#project@project:p", "doc:a#banned@group:g#member", "doc:a#guest@user:eve", "doc:a#editor@user:eve", "project:q#org@org:o")
	w.manage("doc#guest@user", "project#org@org")
	for object, want := range map[string]string{
		"project:p": "through doc:a#project@project:p: delete doc:a or move it to another project and retry",
		"group:g":   "through doc:a#banned@group:g#member: if nobody needs to stay banned through that tuple, delete it and retry",
		"org:o":     `delete project:q or move it to another org in the database that the sync "shop" copies`,
		"user:eve":  "doc:a#guest@user:eve, which may grant access; only its direct grants were deleted (1 of 2 tuples): delete its row in the database, wait",
	} {
		err := w.open().DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: harness.Must(tuple.ParseObject(object))}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", object, err, want)
		}
	}
}

func TestDeleteObject_RejectsAnythingButOneObject(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:*")
	for object, want := range map[tuple.Object]string{
		{Type: "doc"}: "INVALID_FIELD", {ID: "a"}: "INVALID_FIELD", {Type: "user", ID: "*"}: "INVALID_FIELD", {Type: "dog", ID: "a"}: "TYPE_NOT_FOUND",
	} {
		if got := w.deleteObject(DeleteObjectRequest{Object: object}); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %s", object, got, want)
		}
	}
}

func TestDeleteObject_ConsidersOlderModels(t *testing.T) {
	s := newOpenFGAWorld(t)
	w := s.in(s.id)
	const inheritedBan = "doc:a#banned@group:g#member group:g#member@user:mia"
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("1"), Schema: bans}))
	tuples := strings.Fields(inheritedBan + " doc:b#banned@user:mia doc:c#owner@user:mia")
	harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, tuples...)}))
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("2"), Schema: secondModel}))
	if got, want := w.deleteObject(DeleteObjectRequest{Object: tuple.Object{Type: "group", ID: "g"}}), "INHERITED_BAN "+inheritedBan; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := w.deleteObject(DeleteObjectRequest{Object: mia.Object()}), "doc:b#banned@user:mia"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	// The ban must go once any model lets it grant access.
	third := "definition user {}\ndefinition doc { relation banned: user\npermission appeal = banned }"
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("3"), Schema: third}))
	if got := w.deleteObject(DeleteObjectRequest{Object: mia.Object()}); got != "" {
		t.Errorf("got %q, want no tuples left", got)
	}
}

// Each group grants one document, and is banned from the other's. If Mia left one group before the other, a deletion
// that fails between its writes would give her access.
func TestDeleteObject_LeavesAllGroupsInOneWrite(t *testing.T) {
	w := newWorld(t)
	w.schema(bans)
	w.touch("group:g#member@user:mia", "group:h#member@user:mia", "doc:a#viewer@group:g#member", "doc:a#banned@group:h#member",
		"doc:b#viewer@group:h#member", "doc:b#banned@group:g#member", "doc:a#viewer@user:mia", "doc:b#viewer@user:mia", "doc:a#owner@user:mia")
	deleteAtOnce(t, 2)
	start := w.cluster.Store().Revision()
	if got := w.deleteObject(DeleteObjectRequest{Object: mia.Object()}); got != "" || w.cluster.Store().Revision() < start+3 {
		t.Errorf("got %q after %d writes, want no tuples left after 3", got, w.cluster.Store().Revision()-start)
	}
	for revision := start; revision <= w.cluster.Store().Revision(); revision++ {
		for _, doc := range []string{"doc:a", "doc:b"} {
			r := newCheckRequest(doc, "view", "user:mia")
			r.Consistency = Consistency{Exactly, w.own.tokenAt(w.incarnation(), revision)}
			if got := w.decide(r); got != "denied" {
				t.Errorf("%s at revision %d: got %s, want denied", doc, revision, got)
			}
		}
	}
}

// If the folder lost its ban before the document's link and its grant, Eve could view the document between two writes.
func TestDeleteObject_RemovesItsOwnBansAfterItsGrants(t *testing.T) {
	const source = `definition user {}
definition folder {
	relation viewer: user
	relation banned: user
	permission view = viewer - banned
}
definition doc {
	relation folder: folder
	permission view = folder->view
}`
	w := newWorld(t)
	w.schema(source)
	w.touch("doc:a#folder@folder:f", "folder:f#viewer@user:eve", "folder:f#banned@user:eve")
	deleteAtOnce(t, 1)
	start := w.cluster.Store().Revision()
	if got := w.deleteObject(DeleteObjectRequest{Object: tuple.Object{Type: "folder", ID: "f"}}); got != "" {
		t.Errorf("got %q, want no tuples left", got)
	}
	truth := harness.Must(oracle.NewWorld(harness.Must(schema.Parse(source)), nil))
	if gain := w.findGain(truth, &graph.Query{Subjects: []tuple.Subject{{Type: "user", ID: "eve"}}}, start, tuple.Object{}); gain != "" {
		t.Errorf("Eve gains %s", gain)
	}
}

func TestDeleteObject_StopsWhenTheSchemaChanges(t *testing.T) {
	deleteAtOnce(t, 1)
	for writes, want := range []string{"PRECONDITION_FAILED", "PARTIALLY_DELETED"} {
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

func TestDeleteObject_FailsIfAGrantIsWrittenDuringTheCall(t *testing.T) {
	for written, want := range map[string]string{
		"doc:a#guest@user:eve": "PARTIALLY_DELETED", "group:g#member@user:eve": "PARTIALLY_DELETED", "doc:a#banned@user:eve": "", "doc:a#guest@user:bob": "",
	} {
		w := newWorld(t)
		w.schema(suspensions)
		w.touch("doc:a#editor@user:eve")
		tn := defaultTenant(t, w.hooked(func(_ int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			w.touch(written)
			return propose()
		}))
		err := tn.DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: tuple.Object{Type: "user", ID: "eve"}}, func(r *Removal) error {
			_, kept := reportOf(t, r)
			if isReported := len(kept) == 1 && kept[0].String() == written; isReported != strings.HasSuffix(written, "eve") {
				t.Errorf("after writing %s: got %v kept", written, kept)
			}
			return nil
		})
		w.wantReason(err, want)
		// The concurrent write must not stall the deletion.
		if got := w.storedAt(0); len(got) != 1 || got[0].String() != written {
			t.Errorf("got %v, want only %s", got, written)
		}
	}
}

func TestDeleteObject_LeasesTheMemoryOfItsWrites(t *testing.T) {
	w := newWorld(t)
	for i := range 4 {
		w.touch(fmt.Sprintf("doc:%d#viewer@user:mia", i))
	}
	var held int64
	var s *Service
	s = w.hooked(func(_ int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		held = s.scheduler.Memory.Used()
		return propose()
	})
	err := defaultTenant(t, s).DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: mia.Object()}, func(*Removal) error { return nil })
	if left := s.scheduler.Memory.Used(); err != nil || held < 4*deletedTupleBytes || left != 0 {
		t.Errorf("got %v, and %d bytes held during the write and %d after the call, want a lease only during the call", err, held, left)
	}
}

// touchNumbered writes n tuples for each of the formats, which have a verb for the tuple's number.
func (w *world) touchNumbered(n int, formats ...string) {
	w.t.Helper()
	for _, format := range formats {
		texts := make([]string, n)
		for i := range texts {
			texts[i] = fmt.Sprintf(format, i)
		}
		w.touch(texts...)
	}
}

// Each kind of tuple that a user can collect fills more than one chunk and more than one write. None of them would
// fit into the memory for queries.
func TestDeleteObject_HasNoSizeLimit(t *testing.T) {
	const n = chunkTuples + 100
	w := newWorld(t)
	w.schema(bans)
	w.touchNumbered(n, "doc:%d#owner@user:mia", "doc:%d#banned@user:mia", "group:%d#member@user:mia", "user:mia#deputy@user:%d")
	w.scheduler.Memory.Size = 64 << 10
	deleteAtOnce(t, n/2)
	var reports [][]tuple.Tuple
	for _, dryRun := range []bool{true, false} {
		harness.NoError(t, w.open().DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: mia.Object(), DryRun: dryRun}, func(r *Removal) error {
			deleted, kept := reportOf(t, r)
			if len(deleted) != 3*n || len(kept) != n {
				t.Errorf("dry run %t: got %d deleted and %d kept tuples, want %d and %d", dryRun, len(deleted), len(kept), 3*n, n)
			}
			reports = append(reports, append(deleted, kept...))
			return nil
		}))
	}
	if !slices.Equal(reports[0], reports[1]) {
		t.Error("the dry run and the deletion report different tuples")
	}
	if left := w.storedAt(0); len(left) != n || slices.ContainsFunc(left, func(t tuple.Tuple) bool { return t.Relation != "banned" }) {
		t.Errorf("got %d tuples left, want only the %d bans", len(left), n)
	}
}

// A nearly full node keeps only a minute of history, and a large deletion can take longer.
func TestDeleteObject_OutlastsTheHistory(t *testing.T) {
	w := newWorld(t)
	w.touchNumbered(3, "doc:%d#viewer@user:mia")
	deleteAtOnce(t, 1)
	tn := defaultTenant(t, w.hooked(func(_ int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		outcome, err := propose()
		harness.Must(w.cluster.Propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: w.cluster.Store().Revision()}))
		return outcome, err
	}))
	harness.NoError(t, tn.DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: mia.Object()}, func(*Removal) error { return nil }))
	if left := w.storedAt(0); len(left) > 0 {
		t.Errorf("got %v, want no tuples", left)
	}
}

// A suspended guest regains access if the link to the project disappears before the guest's grant does.
func TestDeleteObject_AdviceBesideASyncLiftsNoBan(t *testing.T) {
	const advice = " first delete any objects below that doc, and its own grants (doc#editor, doc#guest, doc#reviewers)"
	const always, ifSameRow, never = "inherits through doc#project, so" + advice, "in that case, update the row instead, or" + advice, ""
	w := newWorld(t)
	w.schema(suspensions)
	w.touch("doc:a#project@project:p", "doc:a#editor@user:eve", "group:g#member@user:bob")
	w.manage("doc#project@project", "doc#editor@user", "group#member@user")
	deleteObject := func(object string) error {
		return w.open().DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: harness.Must(tuple.ParseObject(object))}, nil)
	}
	deleteMatching := func(typ, id string) error {
		return w.open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: typ, ID: id}}, nil)
	}
	write := func(op Op, text string) error {
		_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, op, text)})
		return err
	}
	for name, c := range map[string]struct {
		err     error
		warning string
	}{
		"the parent":                  {deleteObject("project:p"), always},
		"the child":                   {deleteObject("doc:a"), ifSameRow},
		"the child by filter":         {deleteMatching("doc", "a"), advice},
		"the link":                    {write(Delete, "doc:a#project@project:p"), always},
		"a user in the child's row":   {deleteObject("user:eve"), ifSameRow},
		"a new link":                  {write(Touch, "doc:b#project@project:p"), never},
		"a type without a link":       {deleteMatching("group", "g"), never},
		"a user in a row without one": {deleteObject("user:bob"), never},
	} {
		if c.err == nil || !strings.Contains(c.err.Error(), c.warning) || (c.warning == never && strings.Contains(c.err.Error(), "lift")) {
			t.Errorf("%s: got %v, want an error with the warning %q", name, c.err, c.warning)
		}
	}
}

// Deleting the members of a team would lift the bans on that team, and keeping them would lift their suspension.
func TestDeleteObject_AdviceBesideASyncNamesOnlyPlainGrants(t *testing.T) {
	w := newWorld(t)
	w.schema(`definition user {}
definition org { relation suspended: user }
definition team {
	relation org: org
	relation lead: user
	relation member: user
	relation muted: user
	permission post = (lead + member) - muted - org->suspended
}
definition doc {
	relation viewer: user
	relation blocked: team#member
	permission view = viewer - blocked
}`)
	w.touch("team:t#org@org:a")
	w.manage("team#org@org")
	err := w.open().DeleteObject(t.Context(), ann, DeleteObjectRequest{Object: tuple.Object{Type: "org", ID: "a"}}, nil)
	if want := "own grants (team#lead); if it has tuples of team#member, which"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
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

// The oracle verifies three guarantees, with random contexts and at random times:
//
//   - A deleted subject has no more access than a subject without tuples.
//   - No other subject gains access after any of the writes, unless AllowAccessGain is set.
//   - A rejected deletion gives its target no new access.
func TestDeleteObject_OnRandomTuples(t *testing.T) {
	// The shift keeps the random expiries in the future.
	const shift = int64(100 * 365 * 24 * time.Hour)
	root := newWorld(t)
	counts := map[string]int{}
	oracletest.ForEachSeed(t, 240, func(seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := random.Schema(r, random.Kinds{Negation: true, NegativeCycles: seed%4 == 0, Traits: seed%3 == 0, Dense: r.IntN(2) == 0})
		if r.IntN(2) == 0 {
			s = schemaWithBans(r)
		}

		var request WriteRequest
		for _, tp := range random.Tuples(r, s, 10+r.IntN(100), false) {
			if !tp.ExpireTime.IsZero() {
				tp.ExpireTime = unixnano.Expiry(tp.ExpireTime.UnixNano() + shift)
			}
			request.Updates = append(request.Updates, Update{Op: Touch, Tuple: tp})
		}
		if len(request.Updates) == 0 {
			return
		}

		someTuple := func() tuple.Tuple { return request.Updates[r.IntN(len(request.Updates))].Tuple }
		w := root.newTenant(fmt.Sprint("t", seed), schema.Print(s))
		harness.Must(w.open().Write(t.Context(), ann, request))
		if r.IntN(3) == 0 {
			w.manage(someTuple().Shape().String())
		}

		truth := harness.Must(oracle.NewWorld(s, nil))
		for i := range 4 {
			deleteAtOnce(t, []int{1, 2, 4, store.MaxUpdates}[r.IntN(4)])
			deletion := DeleteObjectRequest{Object: someTuple().Object, AllowAccessGain: i == 2}
			if subject := someTuple().Subject; i%2 == 1 && !subject.IsWildcard() {
				deletion.Object = subject.Object()
			}

			target := tuple.Subject{Type: deletion.Object.Type, ID: deletion.Object.ID}
			start := w.cluster.Store().Revision()
			outcome, _, _ := strings.Cut(w.deleteObject(deletion), " ")
			fail := func(problem string) {
				t.Fatalf("seed %d: %+v ends with %q: %s\n%s\n%v", seed, deletion, outcome, problem, schema.Print(s), w.storedAt(start))
			}

			isRejected := outcome == "INHERITED_BAN" || outcome == "MANAGED_RELATION"
			switch {
			case isRejected:
				counts[outcome]++
			case outcome == "":
				counts["complete"]++
			case strings.Contains(outcome, "#"):
				counts["kept"]++
			default:
				fail("the error is unexpected")
			}
			if w.cluster.Store().Revision() > start+1 {
				counts["several writes"]++
			}

			query := func(subject tuple.Subject) *graph.Query {
				return &graph.Query{Subjects: []tuple.Subject{subject}, Now: random.Time(r) + shift, Context: random.Context(r, s)}
			}

			problem := ""
			if isRejected {
				problem = w.findGain(truth, query(target), start, tuple.Object{})
			} else {
				problem = w.findExcess(truth, query(target))
			}
			if problem != "" {
				fail("the target has " + problem)
			}

			for _, other := range append(random.Objects("user"), random.Subject(r, s).Object()) {
				if other == deletion.Object {
					continue
				}
				gain := w.findGain(truth, query(tuple.Subject{Type: other.Type, ID: other.ID}), start, deletion.Object)
				if gain != "" && (isRejected || !deletion.AllowAccessGain) {
					fail(other.String() + " gains " + gain)
				} else if gain != "" {
					counts["accepted gain"]++
				}
			}
		}
	})

	t.Log(counts)
	for _, outcome := range []string{"complete", "kept", "INHERITED_BAN", "MANAGED_RELATION", "several writes", "accepted gain"} {
		if want := oracletest.MinCases(3); counts[outcome] < want {
			t.Errorf("got the outcome %q %d times, want at least %d", outcome, counts[outcome], want)
		}
	}
}

func isGain(was, is oracle.Value) bool {
	return is != oracle.Failed && oracletest.Rank[is] > oracletest.Rank[was]
}

// findGain describes an access that the oracle finds at a revision after start, but not at start. It returns "" if there is none.
// It ignores access to the object target, except at the newest revision.
func (w *world) findGain(truth *oracle.World, q *graph.Query, start uint64, target tuple.Object) string {
	truth.Tuples = w.storedAt(start)
	before, end := oracle.Solve(truth, q), w.cluster.Store().Revision()
	for revision := start + 1; revision <= end; revision++ {
		truth.Tuples = w.storedAt(revision)
		for atom, bounds := range oracle.Solve(truth, q) {
			if was, is := before[atom].Value(), bounds.Value(); isGain(was, is) && (atom.Object != target || revision == end) {
				return fmt.Sprintf("%v (%v instead of %v) at write %d", atom, is, was, revision-start)
			}
		}
	}
	return ""
}

// findExcess describes access to another object that the subject of q has, and that a subject without tuples
// lacks. It returns "" if there is none. It ignores permissions that the subject has through its bans, such
// as "blocked" in "view = viewer - blocked".
func (w *world) findExcess(truth *oracle.World, q *graph.Query) string {
	subject, dependencies := q.Subjects[0], schema.NewDependencies(truth.Schema)
	truth.Tuples = slices.DeleteFunc(w.storedAt(0), func(t tuple.Tuple) bool {
		return names(t, subject.Object()) && dependencies.Polarity(t.Object.Type, t.Relation) == schema.Denies
	})
	asStranger := *q
	asStranger.Subjects = []tuple.Subject{{Type: subject.Type, ID: "stranger"}}
	stranger := oracle.Solve(truth, &asStranger)
	for atom, bounds := range oracle.Solve(truth, q) {
		if was, is := stranger[atom].Value(), bounds.Value(); isGain(was, is) && atom.Object != subject.Object() {
			return fmt.Sprintf("%v (%v, but %v for a stranger)", atom, is, was)
		}
	}
	return ""
}
