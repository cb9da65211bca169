package authz

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/review"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// reviewText returns the rows of a review, each with the authors of its first path, or the reason of its error.
func (w *world) reviewText(ctx context.Context, target string, r ReviewRequest) string {
	w.t.Helper()
	r.Target = must[tuple.Subject](w.t)(tuple.ParseSubject(target))
	var out []string
	err := w.Review(ctx, r, func(got *Review) error {
		err := got.FindAuthors(ctx)
		for _, row := range got.Rows {
			out = append(out, fmt.Sprint(row.Subject, " ", row.Permission, " ", row.Object))
			for _, i := range row.Paths[0].Tuples {
				out = append(out, got.Writes[i].Author)
			}
		}
		out = append(out, got.Incomplete, got.Unknown)
		return err
	})
	if err != nil {
		return reasonOf(w.t, err)
	}
	return strings.Join(strings.Fields(strings.Join(out, " ")), " ")
}

func TestReview_AuthorsNeedTheScopeAudit(t *testing.T) {
	w := newWorld(t)
	before := w.touch("doc:a#viewer@group:g#member", "group:g#member@user:mia")
	for _, op := range []Op{Delete, Touch} {
		must[WriteResult](t)(w.Write(t.Context(), Caller{Name: "bob"}, WriteRequest{Updates: updates(t, op, "group:g#member@user:mia")}))
	}
	reader := WithRights(t.Context(), &Rights{Scopes: ScopeRead | ScopeCheck})
	for _, c := range [][2]string{
		{w.reviewText(t.Context(), "doc:a", ReviewRequest{}), "user:mia view doc:a bob ann"},
		{w.reviewText(t.Context(), "doc:a", ReviewRequest{Consistency: Consistency{Exactly, before}}), "user:mia view doc:a ann ann"},
		{w.reviewText(reader, "doc:a", ReviewRequest{}), "user:mia view doc:a"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestReview_Targets(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@group:g#member", "group:g#member@user:mia", "doc:b#banned@user:eve")
	reader := WithRights(t.Context(), &Rights{Scopes: ScopeRead | ScopeCheck})
	check := func(target string, r ReviewRequest, want string) {
		t.Helper()
		if got := w.reviewText(reader, target, r); got != want {
			t.Errorf("%s with %+v: got %q, want %q", target, r, got, want)
		}
	}
	check("user:mia", ReviewRequest{}, "user:mia member group:g user:mia view doc:a")
	check("user:mia", ReviewRequest{Limit: 1}, "user:mia member group:g it stopped at the limit of 1 row")
	check("user:mia", ReviewRequest{Limit: 1, Permission: "viewer"}, "user:mia viewer doc:a")
	check("group:g", ReviewRequest{}, "user:mia member group:g")
	check("group:g", ReviewRequest{AsSubject: true}, "")
	check("group:g#member", ReviewRequest{Permission: "view"}, "group:g#member view doc:a")
	check("doc:b", ReviewRequest{}, "")
	check("doc:typo", ReviewRequest{}, "UNKNOWN_OBJECT")
	check("user:typo", ReviewRequest{}, "UNKNOWN_OBJECT")
	check("user:*", ReviewRequest{}, "INVALID_FIELD")
	check("dok:a", ReviewRequest{}, "UNKNOWN_TYPE")
	check("group:g#typo", ReviewRequest{}, "UNKNOWN_RELATION")
	check("doc:a", ReviewRequest{Permission: "member"}, "UNKNOWN_RELATION")
	w.touch("doc:b#viewer@user:*")
	check("user:typo", ReviewRequest{}, "user:typo view doc:b user:typo appears in no tuple")
}

func TestReview_CoversRelationsThatNoPermissionUses(t *testing.T) {
	w := newWorld(t)
	w.schema(`definition user {}
definition team {
	relation parent: team
	relation admin: user
	relation member: user
	permission manage = admin + parent->manage
}`)
	w.touch("team:a#admin@user:ann", "team:a#member@user:mia", "team:a#parent@team:b")
	if got, want := w.reviewText(t.Context(), "team:a", ReviewRequest{}), "user:ann manage team:a ann user:mia member team:a ann"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// BenchmarkReview reviews a document that all 10,000 users of a company with 100,000 tuples may view, through 400 teams
// in 10 departments. The summary must take less than 2 s, and should take less than 0.5 s.
func BenchmarkReview(b *testing.B) {
	w := newWorld(b)
	w.schema(`definition user {}
definition group {
	relation member: user | group#membership
	relation manager: user
	permission membership = member + manager
}
definition folder {
	relation parent: folder
	relation owner: user
	relation editor: user | group#membership
	relation viewer: user | group#membership
	permission edit = owner + editor + parent->edit
	permission view = viewer + edit + parent->view
}
definition doc {
	relation folder: folder
	relation owner: user
	relation viewer: user | user:* | group#membership
	relation blocked: user | group#membership
	permission edit = (owner + folder->edit) - blocked
	permission view = (viewer + owner + folder->view) - blocked
}`)
	texts := []string{"folder:company#owner@user:ceo", "folder:handbook#parent@folder:company", "folder:handbook#viewer@group:all#membership",
		"doc:0#blocked@user:7"}
	add := func(n int, text func(i int) string) {
		for i := range n {
			texts = append(texts, text(i))
		}
	}
	add(10, func(i int) string { return fmt.Sprintf("group:all#member@group:d%d#membership", i) })
	add(400, func(i int) string { return fmt.Sprintf("group:d%d#member@group:t%d#membership", i%10, i) })
	add(10_000, func(i int) string { return fmt.Sprintf("group:t%d#member@user:%d", i%400, i) })
	random := rand.New(rand.NewPCG(1, 0))
	add(2_500, func(i int) string { return fmt.Sprintf("group:t%d#member@user:%d", (4*i+1+random.IntN(399))%400, 4*i) })
	add(29_000, func(i int) string { return fmt.Sprintf("doc:%d#folder@folder:handbook", i) })
	add(29_000, func(i int) string { return fmt.Sprintf("doc:%d#owner@user:%d", i, i%10_000) })
	add(29_000, func(i int) string { return fmt.Sprintf("doc:%d#viewer@user:%d", i, 7*i%10_000) })
	for batch := range slices.Chunk(texts, store.MaxUpdates) {
		w.touch(batch...)
	}
	run := func(name string, use func(*Review) error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := w.Review(b.Context(), ReviewRequest{Target: tuple.Subject{Type: "doc", ID: "0"}}, use); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	run("summary", func(r *Review) error {
		lines, err := r.Summary(false, pace.Never)
		if err == nil && !slices.ContainsFunc(lines, func(l review.Line) bool { return l.Text == "9,999 users through group:all" }) {
			return fmt.Errorf("the summary is %v", lines)
		}
		return err
	})
	run("csv", func(r *Review) error { return errors.Join(r.FindAuthors(b.Context()), r.WriteCSV(io.Discard)) })
}
