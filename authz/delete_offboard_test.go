package authz

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const bans = `use expiration
caveat near(distance int) { distance < 5 }
definition user {
	relation deputy: user
	permission represent = deputy
}
definition group { relation member: user | group#member }
definition doc {
	relation owner: user
	relation viewer: user | user:* | user:* with near | user:* with expiration | group#member
	relation banned: user | user with expiration | group#member
	permission view = (viewer + owner) - banned
}`

var mia = tuple.Subject{Type: "user", ID: "mia"}

// offboardingText returns the objects of the lists of o, and marks the permissions that are only subtracted.
func offboardingText(t testing.TB, o *Offboarding) string {
	deletedTuples, keptTuples := reportOf(t, o.Removal)
	var deleted, kept []tuple.Object
	var orphans, remaining []string
	marks := map[bool]string{true: "(subtracted)"}
	for _, t := range deletedTuples {
		deleted = append(deleted, t.Object)
	}
	for _, t := range keptTuples {
		kept = append(kept, t.Object)
	}
	for _, row := range o.Remaining.Rows {
		remaining = append(remaining, row.Object.String()+marks[row.IsOnlySubtracted])
	}
	for _, orphan := range o.Orphans {
		orphans = append(orphans, orphan.Object.String()+marks[orphan.IsOnlySubtracted])
	}
	text := fmt.Sprint("deleted ", deleted, " kept ", kept, " orphans ", orphans, " remaining ", remaining)
	if o.KeepsAccess {
		text += " keeps access"
	}
	if o.Rejection != nil {
		text += " " + string(o.Rejection.Reason)
	}
	return text
}

// preview returns the request that confirms the preview of r, and the text of that preview.
func (w *world) preview(r OffboardRequest) (confirmed OffboardRequest, text string) {
	w.t.Helper()
	err := w.open().Reviews().PreviewOffboarding(w.t.Context(), r, func(o *Offboarding) error {
		r.PlanID, text = o.PlanID, offboardingText(w.t, o)
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return r, text
}

// wantOffboarding offboards a subject. Both the preview and the result must have the text want.
func (w *world) wantOffboarding(r OffboardRequest, want string) {
	w.t.Helper()
	r, previewed := w.preview(r)
	err := w.open().Reviews().Offboard(w.t.Context(), ann, r, func(o *Offboarding) error {
		if got := offboardingText(w.t, o); got != want || previewed != want {
			w.t.Errorf("got the preview %q and the result %q, want %q", previewed, got, want)
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

func TestOffboard_ReportsTheEffects(t *testing.T) {
	root := newWorld(t)
	for i, c := range []struct{ tuples, want string }{
		{"doc:a#owner@user:mia doc:b#owner@user:mia doc:b#owner@user:bob doc:c#banned@user:mia doc:d#viewer@user:* doc:e#viewer@user:*[near]",
			"deleted [doc:a doc:b] kept [doc:c] orphans [doc:a] remaining [doc:d doc:e]"},
		// Mia regains the public access that the ban of her group has blocked.
		{"group:g#member@user:mia doc:a#banned@group:g#member doc:a#viewer@user:*", "deleted [group:g] kept [] orphans [group:g] remaining [doc:a]"},
		{"user:mia#deputy@user:bob user:bob#deputy@user:mia", "deleted [user:bob user:mia] kept [] orphans [user:bob] remaining []"},
	} {
		w := root.newTenant(fmt.Sprint("t", i), bans)
		harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, strings.Fields(c.tuples)...)}))
		w.wantOffboarding(OffboardRequest{Subject: mia}, c.want)
	}
}

func TestOffboard_PreviewsARejection(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:mia", "group:g#member@user:mia")
	w.register()
	r, got := w.preview(OffboardRequest{Subject: mia})
	if want := "deleted [group:g] kept [doc:a] orphans [group:g] remaining [doc:a] keeps access MANAGED_RELATION"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	w.wantReason(w.open().Reviews().Offboard(t.Context(), ann, r, nil), "MANAGED_RELATION")
	if got := w.storedAt(0); len(got) != 1 || got[0].Relation != "viewer" {
		t.Errorf("got %v, want only the managed tuple", got)
	}
}

func TestOffboard_KeepsTheBansOfOlderModels(t *testing.T) {
	w := newOpenFGAWorld(t)
	harness.Must(w.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("1"), Schema: bans}))
	tuples := updates(t, Touch, "doc:a#viewer@user:*", "doc:a#banned@group:g#member", "group:g#member@user:mia", "doc:b#banned@user:mia", "doc:c#owner@user:mia")
	harness.Must(w.in(w.id).open().Write(t.Context(), ann, WriteRequest{Updates: tuples}))
	harness.Must(w.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("2"), Schema: secondModel}))
	w.in(w.id).wantOffboarding(OffboardRequest{Subject: mia}, "deleted [doc:c group:g] kept [doc:b] orphans [] remaining []")
}

func TestOffboard_RejectsAnOutdatedPreview(t *testing.T) {
	w := newWorld(t)
	w.schema(bans)
	w.touch("group:g#member@user:mia", "doc:a#banned@group:g#member", "doc:b#viewer@user:mia")
	for _, change := range []func(){
		func() { w.touch("doc:c#owner@user:mia") },
		func() { w.touch("user:mia#deputy@user:bob") },
		func() { w.schema(bans + "\ndefinition other {}") },
	} {
		r, _ := w.preview(OffboardRequest{Subject: mia})
		change()
		w.wantReason(w.open().Reviews().Offboard(t.Context(), ann, r, func(*Offboarding) error { return nil }), "PRECONDITION_FAILED")
		if got := w.decide(newCheckRequest("doc:b", "view", "user:mia")); got != "allowed" {
			t.Fatalf("after a refused offboarding: got %s, want allowed", got)
		}
	}
}

func TestOffboard_ShortensAReportThatDoesNotFit(t *testing.T) {
	w := newWorld(t)
	w.schema(bans)
	w.touchNumbered(300, "doc:%d#owner@user:mia")
	w.touch("doc:public#viewer@user:*", "doc:other#banned@user:mia")
	w.scheduler.Memory.Size = 256 << 10
	r := OffboardRequest{Subject: mia}
	harness.NoError(t, w.open().Reviews().PreviewOffboarding(t.Context(), r, func(o *Offboarding) error {
		r.PlanID = o.PlanID
		if o.DeletedCount != 300 || !o.HasMoreOrphans || o.Remaining.Incomplete == "" || o.KeepsAccess {
			t.Errorf("got a preview of %d tuples, HasMoreOrphans=%t, Incomplete=%q and KeepsAccess=%t, want 300 and an incomplete report without access",
				o.DeletedCount, o.HasMoreOrphans, o.Remaining.Incomplete, o.KeepsAccess)
		}
		return nil
	}))
	harness.NoError(t, w.open().Reviews().Offboard(t.Context(), ann, r, func(o *Offboarding) error {
		if left := w.storedAt(0); len(left) != 2 || !o.HasMoreOrphans || o.Remaining.Incomplete != "" || len(o.Remaining.Rows) != 1 {
			t.Errorf("got %d tuples left, HasMoreOrphans=%t and the remaining access %+v, want only the public document and the ban, and incomplete orphans",
				len(left), o.HasMoreOrphans, o.Remaining.Review)
		}
		return nil
	}))
}

func TestOffboard_DeletesOnlyWhatWasPreviewed(t *testing.T) {
	w := newWorld(t)
	w.touchNumbered(3, "doc:%d#viewer@user:mia")
	deleteAtOnce(t, 1)
	r, _ := w.preview(OffboardRequest{Subject: mia})
	tn := defaultTenant(t, w.hooked(func(_ int, propose func() (store.Outcome, error)) (store.Outcome, error) {
		w.touch("doc:new#viewer@user:mia")
		return propose()
	}))
	w.wantReason(tn.Reviews().Offboard(t.Context(), ann, r, nil), "PARTIALLY_DELETED")
	if got := w.storedAt(0); len(got) != 1 || got[0].Object.ID != "new" {
		t.Errorf("got %v, want only the tuple that was written after the preview", got)
	}
}

func TestOffboard_CanBeRetriedWithAWarning(t *testing.T) {
	w := newWorld(t)
	w.schema(bans)
	w.touch("doc:a#viewer@user:mia", "doc:b#viewer@user:*")
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [doc:a] kept [] orphans [doc:a] remaining [doc:b]")
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [] kept [] orphans [] remaining [doc:b]")
	err := w.open().Reviews().PreviewOffboarding(t.Context(), OffboardRequest{Subject: mia}, func(o *Offboarding) error {
		if want := "user:mia appears in no tuple"; o.Remaining.Unknown != want {
			t.Errorf("got the warning %q, want %q", o.Remaining.Unknown, want)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestOffboard_MarksWhatIsOnlySubtracted(t *testing.T) {
	w := newWorld(t)
	w.schema(`definition user {}
definition org { relation banned: user }
definition doc {
	relation org: org
	relation banned: user
	relation viewer: user
	permission blocked = banned + org->banned
	permission view = viewer - blocked
}
definition club {
	relation member: user
	relation guest: user
	permission enter = member
	permission ask_to_join = guest - enter
}
definition forum {
	relation moderator: user:*
	relation tester: user:*
	permission block_users = moderator
}`)
	w.touch("org:o#banned@user:mia", "doc:a#org@org:o", "doc:b#banned@user:mia")
	const marked = "org:o(subtracted) doc:a(subtracted) doc:b(subtracted)"
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [] kept [doc:b org:o] orphans [] remaining ["+marked+"] keeps access")
	w.touch("club:c#member@user:mia", "forum:f#moderator@user:*", "forum:g#tester@user:*")
	w.wantOffboarding(OffboardRequest{Subject: mia},
		"deleted [] kept [club:c doc:b org:o] orphans [] remaining ["+marked+" club:c(subtracted) forum:f forum:g] keeps access")
}
