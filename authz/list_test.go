package authz

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func objectsOf(subject string) ListObjectsRequest {
	s, _ := tuple.ParseSubject(subject)
	return ListObjectsRequest{Type: "doc", Permission: "view", Subject: s}
}

// objects reads all pages of a list.
func (w *world) objects(r ListObjectsRequest) (ids []string, pages int) {
	w.t.Helper()
	for {
		l, err := w.ListObjects(w.t.Context(), w.name, r)
		if err != nil {
			w.t.Fatal(err)
		}
		before := len(ids)
		if err := l.Each(w.t.Context(), func(x Listed) bool { ids = append(ids, x.ID); return true }); err != nil {
			w.t.Fatal(err)
		}
		if r.Limit > 0 && len(ids)-before > r.Limit {
			w.t.Fatalf("a page of %d, at most %d", len(ids)-before, r.Limit)
		}
		pages++
		r.Cursor = l.Cursor()
		if r.Cursor == "" {
			return ids, pages
		}
		r.Consistency = Consistency{}
	}
}

func TestListObjects_PagesAreOneList(t *testing.T) {
	w := newWorld(t)
	var texts []string
	for i := range 95 {
		texts = append(texts, fmt.Sprintf("doc:%02d#viewer@user:ann", i))
		if i%3 == 0 {
			texts = append(texts, fmt.Sprintf("doc:%02d#banned@user:ann", i))
		}
	}
	at := w.touch(texts...)
	r := objectsOf("user:ann")
	r.Consistency = Consistency{AtLeast, at}
	whole, _ := w.objects(r)
	if len(whole) != 63 {
		t.Fatalf("%d listed", len(whole))
	}
	r.Limit = 10
	first, err := w.ListObjects(t.Context(), w.name, r)
	if err != nil {
		t.Fatal(err)
	}
	if err := first.Each(t.Context(), func(Listed) bool { return true }); err != nil {
		t.Fatal(err)
	}
	// This tuple is written after the first page, so the list's view does not have it.
	w.touch("doc:new#viewer@user:ann")
	next := r
	next.Cursor, next.Consistency = first.Cursor(), Consistency{}
	rest, pages := w.objects(next)
	if diff := cmp.Diff(whole[10:], rest); diff != "" || pages != 6 {
		t.Errorf("%d pages: %s", pages, diff)
	}
}

func TestCursor_IsBoundToItsRequestAndTenant(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann", "doc:c#viewer@user:ann")
	r := objectsOf("user:ann")
	r.Limit = 1
	l, err := w.ListObjects(t.Context(), w.name, r)
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Each(t.Context(), func(Listed) bool { return true }); err != nil {
		t.Fatal(err)
	}
	r.Cursor = l.Cursor()
	forged := []byte(r.Cursor)
	forged[len(forged)-5] ^= 1
	for want, change := range map[string]func(*ListObjectsRequest){
		"CURSOR_MISMATCH":   func(r *ListObjectsRequest) { r.Subject.ID = "bob" },
		"CURSOR_MISMATCH ":  func(r *ListObjectsRequest) { r.Permission = "viewer" },
		"CURSOR_MISMATCH  ": func(r *ListObjectsRequest) { r.Context = map[string]any{"distance": 1} },
		"CURSOR_MISMATCH   ": func(r *ListObjectsRequest) {
			r.Contextual = []tuple.Tuple{updates(t, Touch, "doc:z#viewer@user:ann")[0].Tuple}
		},
		"CURSOR_MISMATCH    ": func(r *ListObjectsRequest) { r.Prefix = "a" },
		"INVALID_CURSOR":      func(r *ListObjectsRequest) { r.Cursor = string(forged) },
		"INVALID_CURSOR ":     func(r *ListObjectsRequest) { r.Cursor = "pc1_junk" },
	} {
		bad := r
		change(&bad)
		if _, err := w.ListObjects(t.Context(), w.name, bad); err == nil || reasonOf(t, err) != strings.TrimSpace(want) {
			t.Errorf("want %s, got %v", want, err)
		}
	}
	if err := w.DeleteTenant(t.Context(), ann, DefaultTenant); err != nil {
		t.Fatal(err)
	}
	if _, err := w.CreateTenant(t.Context(), ann, DefaultTenant); err != nil {
		t.Fatal(err)
	}
	if _, err := w.ListObjects(t.Context(), w.name, r); err == nil || reasonOf(t, err) != "TENANT_MISMATCH" {
		t.Errorf("in a new tenant of the same name: %v", err)
	}
}

func TestRead_PagesAreOneRead(t *testing.T) {
	w := newWorld(t)
	var texts []string
	for i := range 40 {
		texts = append(texts, fmt.Sprintf("doc:a#viewer@user:%d", i), fmt.Sprintf("doc:%d#viewer@user:ann", i))
	}
	w.touch(texts...)
	for _, text := range []string{"doc", "doc:a", "doc@user:ann", "doc:a#viewer@user:7", "group"} {
		f, err := tuple.ParseFilter(text)
		if err != nil {
			t.Fatal(err)
		}
		read := func(limit int) (out []string) {
			r := ReadRequest{Filter: f, Limit: limit}
			for {
				reading, err := w.open().Read(t.Context(), r)
				if err != nil {
					t.Fatal(err)
				}
				if err := reading.Each(t.Context(), func(tp tuple.Tuple) bool { out = append(out, tp.String()); return true }); err != nil {
					t.Fatal(err)
				}
				r.Cursor = reading.Cursor()
				if r.Cursor == "" {
					return out
				}
			}
		}
		whole := read(0)
		for _, limit := range []int{1, 7, 40, 1000} {
			if diff := cmp.Diff(whole, read(limit)); diff != "" {
				t.Errorf("%s in pages of %d: %s", text, limit, diff)
			}
		}
	}
}

// deleteAtOnce sets the maximum number of tuples that are deleted atomically.
func deleteAtOnce(t *testing.T, n int) {
	was := maxAtomicDeletes
	t.Cleanup(func() { maxAtomicDeletes = was })
	maxAtomicDeletes = n
}

// The filter selects all tuples of a subject, on objects of all types. They fit into one command, so
// they must disappear at one revision.
func TestDeleteMatching_OfASubject(t *testing.T) {
	w := newWorld(t)
	long := strings.Repeat("x", 1000)
	for i := range 5 {
		var texts []string
		for k := range 250 {
			texts = append(texts, fmt.Sprintf("doc:%s%d-%d#viewer@user:%s", long, i, k, long))
		}
		w.touch(texts...)
	}
	w.touch("doc:a#viewer@user:eve", "doc:a#banned@user:eve", "group:g#member@user:eve", "doc:a#viewer@group:eve#member", "doc:b#viewer@user:ann")
	for _, tt := range []struct {
		subject string
		want    Deletion
	}{
		{"eve", Deletion{Deleted: 3, Complete: true, Atomic: true}},
		{long, Deletion{Deleted: 1250, Complete: true}},
	} {
		from := w.cluster.Store().Revision()
		var done Deletion
		r := DeleteMatchingRequest{Filter: tuple.Filter{SubjectType: "user", SubjectID: tt.subject}}
		if err := w.open().DeleteMatching(t.Context(), ann, r, func(d Deletion) error { done = d; return nil }); err != nil {
			t.Fatal(err)
		}
		done.Token, done.Start = "", ""
		if revisions := w.cluster.Store().Revision() - from; !cmp.Equal(done, tt.want) || (revisions == 1) != tt.want.Atomic {
			t.Errorf("%.5s: %+v in %d revisions", tt.subject, done, revisions)
		}
	}
	if diff := cmp.Diff([]string{"doc:a#viewer@group:eve#member", "doc:b#viewer@user:ann"}, w.all()); diff != "" {
		t.Error(diff)
	}
	_, err := w.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Relation: "veiwer", SubjectType: "user", SubjectID: "eve"}})
	if got := reasonOf(t, err); got != "RELATION_NOT_FOUND" || !strings.Contains(err.Error(), "viewer") {
		t.Errorf("a relation that no type has: %v", err)
	}
}

func TestDeleteMatching_StopsAtItsLimit(t *testing.T) {
	w := newWorld(t)
	var texts []string
	for i := range 2500 {
		texts = append(texts, fmt.Sprintf("doc:a#viewer@user:%d", i))
	}
	w.touch(append(texts, "doc:b#viewer@user:1")...)
	f, _ := tuple.ParseFilter("doc:a")
	run := func(limit uint64) (steps []Deletion) {
		err := w.open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: f, Limit: limit}, func(d Deletion) error {
			if d.Token == "" {
				t.Error("a deletion without a token")
			}
			d.Token, d.Start = "", ""
			steps = append(steps, d)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return steps
	}
	if diff := cmp.Diff([]Deletion{{Deleted: 300}, {Deleted: 300, Atomic: true}}, run(300)); diff != "" {
		t.Error(diff)
	}
	deleteAtOnce(t, 100)
	if diff := cmp.Diff([]Deletion{{Deleted: 100}, {Deleted: 2100}, {Deleted: 2200}, {Deleted: 2200, Complete: true}}, run(0)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"doc:b#viewer@user:1"}, w.all()); diff != "" {
		t.Error(diff)
	}
	if got := run(5); !cmp.Equal(got, []Deletion{{Complete: true, Atomic: true}}) {
		t.Errorf("with nothing left: %+v", got)
	}
}

// The count must match the results of the whole list, of a list with a prefix, and of each page.
func TestCount_MatchesTheList(t *testing.T) {
	w := newWorld(t)
	var texts []string
	for i := range 95 {
		texts = append(texts, fmt.Sprintf("doc:%02d#viewer@user:ann", i))
		if i%3 == 0 {
			texts = append(texts, fmt.Sprintf("doc:%02d#banned@user:ann", i))
		}
	}
	w.touch(append(texts, `doc:near#viewer@user:ann[near:{"most":3}]`)...)
	for _, limit := range []int{0, 10, 64} {
		for prefix, want := range map[string]ListCount{"": {Results: 64, Conditional: 1}, "1": {Results: 7}, "n": {Results: 1, Conditional: 1}} {
			r := objectsOf("user:ann")
			r.Limit, r.Prefix, r.Include.Conditional = limit, prefix, true
			var got ListCount
			for more := true; more; more = r.Cursor != "" {
				l, err := w.ListObjects(t.Context(), w.name, r)
				if err != nil {
					t.Fatal(err)
				}
				part, err := l.Count(t.Context())
				if err != nil || (limit > 0 && part.Results > int64(limit)) {
					t.Fatal(part, err)
				}
				got.Results, got.Conditional = got.Results+part.Results, got.Conditional+part.Conditional
				r.Cursor = l.Cursor()
			}
			if got != want {
				t.Errorf("prefix %q, %d at a time: %+v, want %+v", prefix, limit, got, want)
			}
		}
	}
}

func TestCount_ReportsExceptionsFromWildcards(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:*", "doc:a#banned@user:bob", "doc:a#viewer@user:ann")
	o, _ := tuple.ParseObject("doc:a")
	l, err := w.ListSubjects(t.Context(), w.name, ListSubjectsRequest{Object: o, Permission: "view", Type: "user"})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := l.Count(t.Context()); err != nil || got != (ListCount{Results: 2, Excluded: 1}) {
		t.Errorf("%+v, %v", got, err)
	}
}

// A count that exceeds a limit must fail rather than return a partial number.
func TestCount_FailsPastItsLimit(t *testing.T) {
	w := newWorld(t)
	w.opts.Limits.List = 50
	var texts []string
	for i := range 95 {
		texts = append(texts, fmt.Sprintf("doc:%02d#viewer@user:ann", i))
	}
	w.touch(texts...)
	l, err := w.ListObjects(t.Context(), w.name, objectsOf("user:ann"))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := l.Count(t.Context()); got != (ListCount{}) || reasonOf(t, err) != "QUERY_LIMIT_EXCEEDED/reads" {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestListCount_ReportsWhatIsNotSimplyAllowed(t *testing.T) {
	var got ListCount
	for _, r := range []Listed{
		{Decision: graph.Allowed}, {Decision: graph.Conditional}, {Decision: graph.Allowed, Excluded: []string{"bob"}},
		{Decision: graph.Denied, Err: errors.New("too deep")}, {Decision: graph.Allowed},
	} {
		got.Add(&r)
	}
	if want := (ListCount{Results: 5, Conditional: 1, Excluded: 1, Errors: 1}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// The caveat "ratio" fails if d is 0.
const ratioSchema = `
definition user {}
caveat ratio(n int, d int) { n / d > 0 }
definition doc {
	relation viewer: user | user:* | user with ratio | user:* with ratio
	relation banned: user | user with ratio
	permission view = viewer - banned
	permission open = viewer
}`

// These are the caveats of a tuple that is conditional on n, and of one that cannot be evaluated.
const conditionalOnN, divisionByZero = `[ratio:{"d":1}]`, `[ratio:{"d":0,"n":1}]`

// subjectPages reads all pages of the users who may view a document. It returns a text for each page.
func (w *world) subjectPages(id string, r ListSubjectsRequest) (pages []string) {
	r.Object, r.Permission, r.Type = tuple.Object{Type: "doc", ID: id}, "view", "user"
	for {
		l := harness.Must(w.ListSubjects(w.t.Context(), w.name, r))
		var words []string
		err := l.Each(w.t.Context(), func(x Listed) bool {
			word := x.ID
			if x.Err != nil {
				word += "!"
			} else if x.Decision != Allowed {
				word += "?"
			}
			words = append(words, strings.Join(append([]string{word}, slices.Sorted(slices.Values(x.Excluded))...), "-"))
			return true
		})
		if e, ok := errors.AsType[*Error](err); ok {
			return append(pages, harness.DetailedReason(e.Reason, e.ClientMetadata()))
		}
		slices.Sort(words)
		if l.Omitted.Count > 0 {
			words = append(words, fmt.Sprint(l.Omitted))
		}
		pages = append(pages, strings.Join(words, " "))
		if r.Cursor = l.Cursor(); r.Cursor == "" {
			return pages
		}
	}
}

// In the wanted pages, "*-bob" is the wildcard except Bob, "?" marks a result that is not allowed, "!" an error, and
// "{1 [n]}" one omitted result that lacks n.
func TestListSubjects_HasOnlyWhatTheRequestIncludes(t *testing.T) {
	w := newWorld(t)
	w.schema(ratioSchema)
	bans := []string{"viewer@user:*", "viewer@user:ann", "banned@user:bob", "banned@user:kim" + conditionalOnN}
	broken := []string{"viewer@user:*", "banned@user:eve" + divisionByZero}
	conditional := []string{"viewer@user:*" + conditionalOnN, "viewer@user:ann", "banned@user:bob", `banned@user:kim[ratio:{"d":2}]`}
	for name, c := range map[string]struct {
		tuples  []string
		request ListSubjectsRequest
		want    []string
	}{
		"default":                {bans, ListSubjectsRequest{}, []string{"*-bob-kim ann {1 [n]}"}},
		"conditional":            {bans, ListSubjectsRequest{Include: Include{Conditional: true}}, []string{"*-bob-kim ann kim?"}},
		"pages":                  {bans, ListSubjectsRequest{Limit: 1}, []string{"*-bob-kim", "ann {1 [n]}"}},
		"prefix":                 {bans, ListSubjectsRequest{Prefix: "z"}, []string{"*-bob-kim"}},
		"error":                  {broken, ListSubjectsRequest{}, []string{"CAVEAT_ERROR"}},
		"error on the next page": {broken, ListSubjectsRequest{Limit: 1}, []string{"*-eve", "CAVEAT_ERROR"}},
		"included error":         {broken, ListSubjectsRequest{Include: Include{Errors: true}}, []string{"*-eve eve!"}},
		"omitted wildcard":       {conditional, ListSubjectsRequest{}, []string{"ann {2 [n]}"}},
		"conditional wildcard":   {conditional, ListSubjectsRequest{Include: Include{Conditional: true}}, []string{"*?-bob-kim ann kim?"}},
		"exceptions as results":  {bans, ListSubjectsRequest{Include: IncludeAll}, []string{"* ann bob? kim?"}},
	} {
		id := strings.ReplaceAll(name, " ", "-")
		var texts []string
		for _, text := range c.tuples {
			texts = append(texts, "doc:"+id+"#"+text)
		}
		w.touch(texts...)
		if diff := cmp.Diff(c.want, w.subjectPages(id, c.request)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// These pages are large enough for the walk to pause between them, in its second pass.
func TestListSubjects_LongPagesCountEachResultOnce(t *testing.T) {
	w := newWorld(t)
	w.schema(ratioSchema)
	const viewers, bans = minPausePosition + 100, 50
	texts := []string{"doc:a#viewer@user:*"}
	for i := range viewers {
		texts = append(texts, fmt.Sprint("doc:a#viewer@user:", i))
	}
	// The bans are spread over both pages.
	for i := range bans {
		texts = append(texts, fmt.Sprint("doc:a#banned@user:", i*(viewers/bans), conditionalOnN))
	}
	w.touch(texts...)
	r := ListSubjectsRequest{Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "view", Type: "user", Limit: minPausePosition}
	var got ListCount
	var omitted int64
	for more := true; more; more = r.Cursor != "" {
		l := harness.Must(w.ListSubjects(t.Context(), w.name, r))
		harness.NoError(t, l.Each(t.Context(), func(x Listed) bool { got.Add(&x); return true }))
		omitted += l.Omitted.Count
		r.Cursor = l.Cursor()
	}
	if want := (ListCount{Results: 1 + viewers - bans, Excluded: bans}); got != want || omitted != bans {
		t.Errorf("got %+v and %d omitted, want %+v and %d omitted", got, omitted, want, bans)
	}
}

// The memory for queries would not hold the results after the wildcard, or the exceptions to an omitted one.
func TestListSubjects_NeedsNoMemoryForTheResultsAfterAWildcard(t *testing.T) {
	const viewers = 5000
	w := newWorld(t)
	w.schema(ratioSchema)
	w.touch("doc:public#viewer@user:*", "doc:public#banned@user:eve", "doc:timed#viewer@user:*"+conditionalOnN, "doc:omitted#viewer@user:*"+conditionalOnN)
	id := strings.Repeat("x", 100) + "%d"
	w.touchNumbered(viewers, "doc:public#viewer@user:"+id, "doc:timed#viewer@user:"+id, "doc:omitted#viewer@user:"+id+conditionalOnN)
	w.scheduler.Memory.Size = 512 << 10
	for _, c := range []struct {
		id      string
		request ListSubjectsRequest
		want    ListCount
	}{
		{"public", ListSubjectsRequest{}, ListCount{Results: 1 + viewers, Excluded: 1}},
		{"public", ListSubjectsRequest{Limit: 10}, ListCount{Results: 10, Excluded: 1}},
		{"timed", ListSubjectsRequest{}, ListCount{Results: viewers}},
		{"timed", ListSubjectsRequest{Include: Include{Conditional: true}}, ListCount{Results: 1 + viewers, Conditional: 1}},
		{"omitted", ListSubjectsRequest{}, ListCount{}},
	} {
		r := c.request
		r.Object, r.Permission, r.Type = tuple.Object{Type: "doc", ID: c.id}, "view", "user"
		var got ListCount
		err := harness.Must(w.ListSubjects(t.Context(), w.name, r)).Each(t.Context(), func(x Listed) bool { got.Add(&x); return true })
		if err != nil || got != c.want {
			t.Errorf("%s with %+v: got %+v and %v, want %+v", c.id, c.request, got, err, c.want)
		}
	}
}

func TestListSubjects_WithholdsAWildcardWhoseExceptionsAreUnknown(t *testing.T) {
	w := newWorld(t)
	w.opts.Limits.List = 50
	texts := []string{"doc:a#viewer@user:*"}
	for i := range 100 {
		texts = append(texts, fmt.Sprint("doc:a#banned@user:", i))
	}
	w.touch(texts...)
	l := harness.Must(w.ListSubjects(t.Context(), w.name, ListSubjectsRequest{Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "view", Type: "user"}))
	err := l.Each(t.Context(), func(x Listed) bool {
		t.Errorf("got %s with %d exceptions, want no result", x.ID, len(x.Excluded))
		return true
	})
	if reasonOf(t, err) != "QUERY_LIMIT_EXCEEDED/reads" {
		t.Errorf("got %v, want QUERY_LIMIT_EXCEEDED", err)
	}
}

func TestListObjects_CursorBelongsToWhatTheListIncludes(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	r := objectsOf("user:ann")
	r.Limit = 1
	l := harness.Must(w.ListObjects(t.Context(), w.name, r))
	harness.Must(l.Count(t.Context()))
	r.Cursor, r.Include.Conditional = l.Cursor(), true
	if _, err := w.ListObjects(t.Context(), w.name, r); reasonOf(t, err) != "CURSOR_MISMATCH" {
		t.Errorf("got %v, want CURSOR_MISMATCH", err)
	}
}

func TestListPermissions_HasOnlyWhatTheRequestIncludes(t *testing.T) {
	w := newWorld(t)
	w.schema(ratioSchema)
	w.touch("doc:a#viewer@user:*", "doc:a#banned@user:kim"+conditionalOnN, "doc:a#banned@user:eve"+divisionByZero)
	for _, c := range []struct {
		user    string
		include Include
		want    string
	}{
		{"kim", Include{Errors: true}, "[open] {1 [n]}"}, {"kim", Include{Conditional: true}, "[view open] {0 []}"},
		{"eve", Include{Conditional: true}, `cannot evaluate the result "view"`}, {"eve", Include{Errors: true}, "[view open] {0 []}"},
	} {
		q := Query{Object: tuple.Object{Type: "doc", ID: "a"}, Subject: tuple.Subject{Type: "user", ID: c.user}}
		a, err := w.ListPermissions(t.Context(), w.name, CheckRequest{Query: q}, c.include)
		got := fmt.Sprint(err)
		if err == nil {
			var names []string
			for _, p := range a.Permissions {
				names = append(names, p.Name)
			}
			got = fmt.Sprint(names, a.Omitted)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %+v: got %s, want %s", c.user, c.include, got, c.want)
		}
	}
}
