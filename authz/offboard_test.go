package authz

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const bans = `use expiration
caveat near(distance int) { distance < 5 }
definition user {}
definition group { relation member: user | group#member }
definition doc {
	relation owner: user
	relation viewer: user | user:* | user:* with near | user:* with expiration | group#member
	relation banned: user | user with expiration | group#member
	permission view = (viewer + owner) - banned
}`

var mia = tuple.Subject{Type: "user", ID: "mia"}

// offboardingText returns the objects of the lists of o, and marks the permissions that are only subtracted.
func offboardingText(o *Offboarding) string {
	var deleted, kept []tuple.Object
	var orphans, remaining []string
	marks := map[bool]string{true: "(subtracted)"}
	for _, t := range o.Deleted {
		deleted = append(deleted, t.Object)
	}
	for _, t := range o.Kept {
		kept = append(kept, t.Object)
	}
	for _, row := range o.Remaining.Rows {
		remaining = append(remaining, row.Object.String()+marks[row.IsOnlySubtracted])
	}
	for _, orphan := range o.Orphans {
		orphans = append(orphans, orphan.Object.String()+marks[orphan.IsOnlySubtracted])
	}
	return fmt.Sprint("deleted ", deleted, " kept ", kept, " orphans ", orphans, " remaining ", remaining)
}

// preview returns the request that confirms the preview of r, and the text of that preview.
func (w *world) preview(r OffboardRequest) (confirmed OffboardRequest, text string) {
	w.t.Helper()
	err := w.open().Reviews().PreviewOffboarding(w.t.Context(), r, func(o *Offboarding) error {
		r.Plan, text = o.Plan, offboardingText(o)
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
		if got := offboardingText(o); got != want || previewed != want {
			w.t.Errorf("got the preview %q and the result %q, want %q", previewed, got, want)
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

func TestOffboard_GivesNobodyAccess(t *testing.T) {
	w := newWorld(t)
	const bannedGroup = "group:g#member@user:mia doc:a#banned@group:g#member "
	const keptGroup, deletedGroup = "deleted [] kept [group:g] orphans [] remaining [group:g]", "deleted [group:g] kept [] orphans [group:g] remaining []"
	until := func(year int) string { return fmt.Sprintf("[expiration:%d-01-01T00:00:00Z] ", year) }
	for i, c := range []struct{ subject, tuples, want string }{
		{"user:mia", "doc:a#owner@user:mia doc:b#owner@user:mia doc:b#owner@user:bob doc:c#banned@user:mia doc:d#viewer@user:*",
			"deleted [doc:a doc:b] kept [doc:c] orphans [doc:a] remaining [doc:d]"},
		{"user:mia", bannedGroup, deletedGroup},
		{"user:mia", bannedGroup + "doc:a#viewer@user:mia", "deleted [doc:a group:g] kept [] orphans [group:g] remaining []"},
		{"user:mia", bannedGroup + "doc:a#viewer@user:*", keptGroup},
		{"user:mia", bannedGroup + "doc:a#viewer@user:*[near]", keptGroup},
		// Access would begin when the direct ban ends, and end with the wildcard.
		{"user:mia", bannedGroup + "doc:a#banned@user:mia" + until(2100) + "doc:a#viewer@user:*" + until(2101),
			"deleted [] kept [doc:a group:g] orphans [] remaining [group:g]"},
		{"user:mia", bannedGroup + "doc:a#banned@user:mia" + until(2101) + "doc:a#viewer@user:*" + until(2100),
			"deleted [group:g] kept [doc:a] orphans [group:g] remaining []"},
		// Keeping g keeps access to doc:b, from which h is banned.
		{"user:mia", bannedGroup + "doc:a#viewer@user:* doc:b#viewer@group:g#member doc:b#banned@group:h#member group:h#member@user:mia",
			"deleted [] kept [group:g group:h] orphans [] remaining [group:g group:h]"},
		// The tuple bans the members of x.
		{"group:x#member", "group:g#member@group:x#member doc:a#banned@group:g#member doc:b#viewer@group:x#member group:x#member@user:bob doc:a#owner@user:bob",
			"deleted [doc:b] kept [group:g] orphans [doc:b] remaining [group:g]"},
	} {
		tenant := fmt.Sprint("t", i)
		if _, err := w.CreateTenant(t.Context(), ann, tenant); err != nil {
			t.Fatal(err)
		}
		if _, _, err := w.in(tenant).open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: bans}); err != nil {
			t.Fatal(err)
		}
		harness.Must(w.in(tenant).open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, strings.Fields(c.tuples)...)}))
		w.in(tenant).wantOffboarding(OffboardRequest{Subject: harness.Must(tuple.ParseSubject(c.subject))}, c.want)
	}
}

func TestOffboard_KeepsManagedTuples(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:mia", "group:g#member@user:mia")
	w.register()
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [group:g] kept [doc:a] orphans [group:g] remaining [doc:a]")
}

func TestOffboard_KeepsTheBansOfOlderModels(t *testing.T) {
	w := newStoreWorld(t)
	harness.Must(w.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("1"), Schema: bans}))
	tuples := updates(t, Touch, "doc:a#viewer@user:*", "doc:a#banned@group:g#member", "group:g#member@user:mia", "doc:b#banned@user:mia", "doc:c#owner@user:mia")
	harness.Must(w.in(w.id).open().Write(t.Context(), ann, WriteRequest{Updates: tuples}))
	harness.Must(w.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("2"), Schema: secondModel}))
	w.in(w.id).wantOffboarding(OffboardRequest{Subject: mia}, "deleted [doc:c] kept [doc:b group:g] orphans [] remaining []")
}

func TestOffboard_RefusesAnOutdatedPreview(t *testing.T) {
	w := newWorld(t)
	w.schema(bans)
	w.touch("group:g#member@user:mia", "doc:a#banned@group:g#member", "doc:b#viewer@user:mia")
	for _, change := range []func(){
		func() { w.touch("doc:c#owner@user:mia") },
		func() { w.touch("doc:a#viewer@user:*") },
		func() { w.schema(bans + "\ndefinition other {}") },
	} {
		r, _ := w.preview(OffboardRequest{Subject: mia})
		change()
		w.wantReason(w.open().Reviews().Offboard(t.Context(), ann, r, func(*Offboarding) error { return nil }), "PRECONDITION_FAILED")
		if got := w.decide(ask("doc:b", "view", "user:mia")); got != "allowed" {
			t.Fatalf("after a refused offboarding: got %s, want allowed", got)
		}
	}
}

func TestOffboard_CanBeRepeatedWithAWarning(t *testing.T) {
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

func TestOffboard_AUsersetKeepsNoAccessByContainingItself(t *testing.T) {
	w := newWorld(t)
	w.schema(`definition user {}
definition team {
	relation member: user | team#member
	permission view = member
}`)
	w.touch("team:a#member@team:b#member")
	w.wantOffboarding(OffboardRequest{Subject: tuple.Subject{Type: "team", ID: "b", Relation: "member"}}, "deleted [team:a] kept [] orphans [] remaining []")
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
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [] kept [doc:b org:o] orphans [] remaining ["+marked+"]")
	w.touch("club:c#member@user:mia", "forum:f#moderator@user:*", "forum:g#tester@user:*")
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [] kept [club:c doc:b org:o] orphans [] remaining ["+marked+" club:c(subtracted) forum:f forum:g]")
}

// Each group grants one document, and is banned from the other's. Neither membership may be deleted before the other.
func TestOffboard_InSeveralWritesGivesNoAccessBetweenThem(t *testing.T) {
	w := newWorld(t)
	w.schema(bans)
	w.touch("group:g#member@user:mia", "group:h#member@user:mia", "doc:a#viewer@group:g#member", "doc:a#banned@group:h#member",
		"doc:b#viewer@group:h#member", "doc:b#banned@group:g#member", "doc:a#viewer@user:mia", "doc:b#viewer@user:mia", "group:z#member@user:mia")
	deleteAtOnce(t, 1)
	if _, got := w.preview(OffboardRequest{Subject: mia}); !strings.Contains(got, "kept [group:g group:h]") {
		t.Errorf("with one tuple in a write: got %q, want both groups kept", got)
	}
	deleteAtOnce(t, 2)
	start := w.cluster.Store().Revision()
	w.wantOffboarding(OffboardRequest{Subject: mia}, "deleted [doc:a doc:b group:z group:g group:h] kept [] orphans [group:g group:h group:z] remaining []")
	if got := w.cluster.Store().Revision() - start; got < 3 {
		t.Errorf("got %d writes, want 3", got)
	}
	for revision := start; revision <= w.cluster.Store().Revision(); revision++ {
		for _, doc := range []string{"doc:a", "doc:b"} {
			r := ask(doc, "view", "user:mia")
			r.Consistency = Consistency{Exactly, w.own.tokenAt(w.incarnation(), revision)}
			if got := w.decide(r); got != "denied" {
				t.Errorf("%s at revision %d: got %s, want denied", doc, revision, got)
			}
		}
	}
}
