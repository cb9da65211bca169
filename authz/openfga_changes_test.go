package authz

import (
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func (w *openFGAWorld) pass(d time.Duration) time.Time { return time.Unix(0, w.clock.Add(int64(d))) }

func timedTexts(tuples []TimedTuple) (texts []string) {
	for _, t := range tuples {
		sign := " "
		if t.Deleted {
			sign = " -"
		}
		texts = append(texts, t.Time.Format(time.TimeOnly)+sign+t.Tuple.String())
	}
	return texts
}

// changes reads pages until the token stays the same, as OpenFGA's CLI does.
func (w *openFGAWorld) changes(r OpenFGAChangesRequest) (texts []string, token string) {
	w.t.Helper()
	for ; ; r.Token = token {
		changes, next, err := w.store(w.t.Context()).ReadChanges(w.t.Context(), r)
		if err != nil || len(changes) > r.Limit {
			return append(texts, outcomeOf(w.t, err)), ""
		}
		texts = append(texts, timedTexts(changes)...)
		token = next
		if token == r.Token {
			return texts, token
		}
	}
}

func TestReadOpenFGAStore_HasTimesAndNeedsNoModel(t *testing.T) {
	w := newOpenFGAWorld(t)
	read := func(f tuple.Filter, limit int) (texts []string) {
		for r := (OpenFGAReadRequest{Filter: f, Limit: limit}); ; {
			tuples, next, err := w.store(t.Context()).Read(t.Context(), r)
			if err != nil || len(tuples) > limit {
				t.Fatal(tuples, err)
			}
			texts = append(texts, timedTexts(tuples)...)
			r.Token = next
			if next == "" {
				return texts
			}
		}
	}
	w.want("no model", []string(nil), read(tuple.Filter{}, 1))
	w.model(firstModel)
	w.pass(90*time.Minute + 1500*time.Millisecond)
	w.put("doc:a#editor@user:ann", "doc:a#editor@user:bob")
	w.model(secondModel)
	w.want("by relation", []string{"01:30:01 doc:a#editor@user:ann", "01:30:01 doc:a#editor@user:bob"},
		read(tuple.Filter{Type: "doc", ID: "a", Relation: "editor"}, 1))
	w.forget()
	w.pass(time.Second)
	w.put("doc:b#viewer@user:ann")
	w.want("all", []string{"01:00:00 doc:a#editor@user:ann", "01:00:00 doc:a#editor@user:bob", "01:30:02 doc:b#viewer@user:ann"}, read(tuple.Filter{}, 2))
}

func TestReadOpenFGAStoreChanges_PagesAddUp(t *testing.T) {
	harness.SkipUnderRace(t)
	w := newOpenFGAWorld(t)
	w.model(firstModel + "definition folder { relation viewer: user }")
	w.put("doc:gone#viewer@user:ann", "doc:a#viewer@user:ann", "folder:f#viewer@user:ann", "doc:b#viewer@user:ann")
	w.put("-doc:gone#viewer@user:ann")
	w.pass(31 * time.Minute) // more than half the retention
	w.put("-doc:a#viewer@user:ann", "folder:g#viewer@user:ann", "doc:c#viewer@user:ann")
	start := w.pass(1200 * time.Millisecond)
	harness.Must(w.in(w.id).open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:b#viewer@user:ann[near]")}))
	all := []string{
		"00:00:00 doc:a#viewer@user:ann", "00:00:00 folder:f#viewer@user:ann", "00:00:00 doc:b#viewer@user:ann",
		"00:31:00 -doc:a#viewer@user:ann", "00:31:00 folder:g#viewer@user:ann", "00:31:00 doc:c#viewer@user:ann",
		"00:31:01 -doc:b#viewer@user:ann", "00:31:01 doc:b#viewer@user:ann[near]",
	}
	for limit := 1; limit <= len(all)+1; limit++ {
		got, _ := w.changes(OpenFGAChangesRequest{Limit: limit})
		w.want("all", all, got)
		got, _ = w.changes(OpenFGAChangesRequest{Limit: limit, Type: "doc"})
		w.want("docs", slices.Concat(all[:1], all[2:4], all[5:]), got)
		got, _ = w.changes(OpenFGAChangesRequest{Limit: limit, Start: start})
		w.want("from a time", all[6:], got)
	}
	got, token := w.changes(OpenFGAChangesRequest{Limit: 1, Type: "nothing"})
	w.want("no changes", 0, len(got)+len(token))
	_, token = w.changes(OpenFGAChangesRequest{Limit: 1, Type: "doc"})
	got, _ = w.changes(OpenFGAChangesRequest{Limit: 1, Token: token})
	w.want("another type", []string{"CURSOR_MISMATCH/type_mismatch cursor"}, got)
	w.id = harness.Must(w.OpenFGAStores().Create(t.Context(), ann, "other")).ID
	got, _ = w.changes(OpenFGAChangesRequest{Limit: 1, Type: "doc", Token: token})
	w.want("another store", []string{"CURSOR_MISMATCH cursor"}, got)
}

func TestReadOpenFGAStoreChanges_NeverHasAGap(t *testing.T) {
	w := newOpenFGAWorld(t)
	w.model(firstModel)
	start := w.pass(time.Second)
	w.put("doc:a#viewer@user:ann")
	_, first := w.changes(OpenFGAChangesRequest{Limit: 10})
	got, _ := w.changes(OpenFGAChangesRequest{Limit: 10, Start: start.AddDate(-10, 0, 0)})
	w.want("a start before the store", []string{"00:00:01 doc:a#viewer@user:ann"}, got)

	w.touch("doc:other#viewer@user:tenant")
	w.pass(59 * time.Second)
	_, token := w.changes(OpenFGAChangesRequest{Limit: 10, Token: first})
	w.want("idle for less than a minute", first, token)
	w.pass(time.Second)
	_, token = w.changes(OpenFGAChangesRequest{Limit: 10, Token: first})
	w.forget()
	late, trail := w.withLateTrail()
	harness.Must(0, trail.Fill(t.Context(), nil))
	w.world = late
	w.put("doc:b#viewer@user:ann")
	want := []string{"00:01:01 doc:b#viewer@user:ann"}
	got, _ = w.changes(OpenFGAChangesRequest{Limit: 10, Token: token})
	w.want("renewed token", want, got)
	got, _ = w.changes(OpenFGAChangesRequest{Limit: 10, Token: first})
	w.want("old token", []string{"CURSOR_EXPIRED cursor"}, got)
	got, _ = w.changes(OpenFGAChangesRequest{Limit: 10, Start: start})
	w.want("old start", []string{"HISTORY_EXPIRED/start_time start_time"}, got)
	got, _ = w.changes(OpenFGAChangesRequest{Limit: 10, Start: start.Add(time.Second)})
	w.want("start after the forgotten changes", want, got)
}
