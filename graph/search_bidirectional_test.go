package graph

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/tuple"
)

// If a permission depends on everything below an object, the check is decided from the subject's side when
// that is cheaper.
func TestNarrowing_ReverseSearchAvoidsALargeWalk(t *testing.T) {
	const folders = 20_000
	var tuples strings.Builder
	for i := 1; i < folders; i++ {
		fmt.Fprintf(&tuples, "folder:f%d#parent@folder:f%d\nfolder:f%d#child@folder:f%d\n", i, (i-1)/10, (i-1)/10, i)
	}
	fmt.Fprintf(&tuples, "folder:f%d#viewer@user:ann\n", folders-1)
	fmt.Fprintf(&tuples, "folder:f%d#viewer@user:cid[open]\n", folders-1)
	fmt.Fprintf(&tuples, "folder:f%d#viewer@user:old[expiration:2020-01-01T00:00:00Z]\n", folders-1)
	w := newWorld(t, `
		use expiration
		caveat open(n int) { n > 0 }
		definition user {}
		definition folder {
			relation parent: folder
			relation child: folder
			relation viewer: user | user with open | user with expiration
			relation banned: user
			permission view = viewer + parent->view
			permission waymark = view + child->waymark
			permission allowed = waymark - banned
		}`, tuples.String())
	for _, test := range []struct {
		query    string
		want     Decision
		maxReads int
	}{
		{"folder:f0#waymark@user:ann", Allowed, 500},
		{"folder:f1#waymark@user:ann", Allowed, 500},
		{"folder:f2#waymark@user:ann", Denied, 500},
		{"folder:f0#waymark@user:nobody", Denied, 500},
		{"folder:f0#waymark@user:old", Denied, 500},
		{"folder:f0#allowed@user:nobody", Denied, 500},
		{"folder:f0#waymark@user:cid", Conditional, 500},
	} {
		a, err := w.runQuery(w.query(test.query))
		if err != nil || a.Decision != test.want || a.Reads > test.maxReads {
			t.Errorf("%s: %+v, %v, want %v", test.query, a, err, test.want)
		}
	}
}

// repeated returns n lines, in which the number of the line replaces each "%".
func repeated(n int, line string) string {
	var text strings.Builder
	for i := range n {
		text.WriteString(strings.ReplaceAll(line, "%", fmt.Sprint(i)) + "\n")
	}
	return text.String()
}

// expectWithin runs a check, and verifies its decision and that it makes at most maxReads reads.
func (w *world) expectWithin(q *Query, want Decision, maxReads int) {
	w.t.Helper()
	if a, err := w.runQuery(q); err != nil || a.Decision != want || a.Reads > maxReads {
		w.t.Errorf("%s#%s@%v: got %v after %d reads, %v, want %v after at most %d", q.Object, q.Permission, q.Subjects, a.Decision, a.Reads, err, want, maxReads)
	}
}

const wideSchema = `
	use expiration
	definition user {}
	definition group { relation member: user | group#member }
	definition shift { relation member: user | user with expiration | shift#member }
	definition team {
		relation direct: user | team#member
		permission member = direct
	}
	definition doc {
		relation viewer: user | group#member | shift#member | shift#member with expiration | team#member
		relation banned: user | shift#member
		relation approved: user
		permission view = viewer
		permission read = viewer - banned
		permission sign = viewer & approved
	}`

// A check against many groups stays cheap even when the walk cannot collect the subject's groups up front.
func TestNarrowing_WideGroups(t *testing.T) {
	const n = 3000
	w := newWorld(t, wideSchema,
		"group:t0#member@user:ann\nshift:t0#member@user:bob\nteam:t0#direct@user:cid\nshift:t0#member@user:eve\n"+
			"doc:group#viewer@group:all#member\ndoc:shift#viewer@shift:all#member\ndoc:team#viewer@team:all#member\n"+
			"doc:shift#approved@user:bob\ndoc:shift#approved@user:many\ndoc:shift#banned@shift:out#member\nshift:b0#member@user:eve\n"+
			// For this user, the first search is the one on the right side of the exclusion.
			"doc:shift#viewer@user:mal\nshift:b0#member@user:mal\n"+
			repeated(n, "group:all#member@group:t%#member\nshift:all#member@shift:t%#member\nteam:all#direct@team:t%#member")+
			repeated(n, "shift:out#member@shift:b%#member\ndoc:old#viewer@shift:t%#member[expiration:2020-01-01T00:00:00Z]")+
			repeated(threshold.Default().MaxGroups+1, "group:g%#member@user:many\ngroup:g%#member@user:ann"))
	for query, want := range map[string]Decision{
		"doc:group#view@user:many": Denied, "doc:group#view@user:ann": Allowed,
		"doc:shift#view@user:ann": Denied, "doc:shift#view@user:bob": Allowed,
		"doc:team#view@user:ann": Denied, "doc:team#view@user:cid": Allowed,
		"doc:shift#read@user:bob": Allowed, "doc:shift#read@user:eve": Denied, "doc:shift#read@user:mal": Denied,
		"doc:shift#sign@user:bob": Allowed, "doc:shift#sign@user:many": Denied,
		"doc:old#view@user:bob": Denied, "doc:old#read@user:bob": Denied,
		"doc:shift#view@shift:t1#member": Allowed, "doc:shift#view@shift:b1#member": Denied,
	} {
		w.expectWithin(w.query(query), want, 500)
	}
	for membership, want := range map[string]Decision{"group:t1#member@user:new": Allowed, "group:new#member@user:new": Denied} {
		q := w.query("doc:group#view@user:new")
		q.Contextual = parseTuples(t, membership)
		w.expectWithin(q, want, 500)
	}
}

// A list of subjects checks each of them, and none of these checks reads all teams.
func TestNarrowing_InAListOfSubjects(t *testing.T) {
	const teams = 2000
	w := newWorld(t, wideSchema, "doc:a#banned@user:a7\n"+repeated(teams, "doc:a#viewer@team:t%#member\nteam:t%#direct@user:a%\nteam:t%#direct@user:b%"))
	listed := 0
	q := &SubjectsQuery{Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "read", Type: "user", Now: noon}
	cost, err := w.graph.ListSubjects(t.Context(), w.view(), q, func(l Listed) bool {
		if l.Decision == Allowed && l.Err == nil && l.ID != "a7" {
			listed++
		}
		return true
	})
	if want := 2*teams - 1; err != nil || listed != want || cost.Reads > 20*want {
		t.Errorf("got %d readers after %d reads, %v, want %d after at most 20 reads each", listed, cost.Reads, err, want)
	}
}

const catalogSchema = `
	use expiration
	definition user {}
	definition org { relation member: user }
	definition folder {
		relation up: folder
		relation down: folder
		relation org: org
		relation reader: user | user with expiration
		relation banned: user
		permission read = reader + up->read
		permission use = read + down->use
		permission safe = use - banned
		permission inside = org->member & up->read
		permission any = down->inside
	}`

// If both ends of a check are large, a short path between them is still found early. A ban off that path
// still applies.
func TestNarrowing_ShortPathBetweenWideEnds(t *testing.T) {
	const n = 150
	tuples := "folder:root#down@folder:mine\nfolder:root#down@folder:other\nfolder:root#banned@user:eve\n" +
		"folder:mine#reader@user:ann\nfolder:mine#reader@user:eve\nfolder:mine#reader@user:tim[expiration:2030-01-02T00:00:00Z]\n"
	for _, top := range []string{"mine", "other"} {
		for i := range n {
			folder := fmt.Sprint("folder:", top, i)
			tuples += fmt.Sprintf("%s#up@folder:%s\nfolder:%[2]s#down@%[1]s\n", folder, top) + repeated(n, folder+"_%#up@"+folder+"\n"+folder+"#down@"+folder+"_%")
		}
	}
	w := newWorld(t, catalogSchema, tuples)
	for query, want := range map[string]Decision{"use@user:ann": Allowed, "safe@user:ann": Allowed, "safe@user:eve": Denied} {
		w.expectWithin(w.query("folder:root#"+query), want, 5*threshold.Default().ExpensiveWalk)
	}
	expiry := parseTuples(t, "a:a#a@a:a[expiration:2030-01-02T00:00:00Z]")[0].ExpireTime
	if a, err := w.runQuery(w.query("folder:root#use@user:tim")); err != nil || a.Decision != Allowed || a.Until != expiry.UnixNano() {
		t.Errorf("got %+v, %v, want allowed until %d", a, err, expiry)
	}
}

// The reverse search switches from the large operand of an intersection to the small operand.
func TestNarrowing_FollowsTheNarrowOperand(t *testing.T) {
	w := newWorld(t, catalogSchema, "org:o#member@user:ann\norg:o#member@user:bob\nfolder:p#reader@user:ann\nfolder:f0#up@folder:p\n"+
		repeated(20_000, "folder:root#down@folder:f%\nfolder:f%#org@org:o"))
	w.expectWithin(w.query("folder:root#any@user:ann"), Allowed, 1000)
	w.expectWithin(w.query("folder:root#any@user:bob"), Denied, 1000)
}

// A check and a list also find the narrow operand of the last of many intersections.
func TestNarrowing_ManyIntersections(t *testing.T) {
	const n = 40
	w := newWorld(t, `
		definition user {}
		definition group { relation member: user }
		definition box {
			relation item: item
			permission use = item->use
		}
		definition item {
		`+repeated(n, "relation open%: user:*\nrelation role%: group#member")+
		"permission use = "+strings.Join(lines(repeated(n, "(open% & role%)")), " + ")+"\n}",
		"group:g#member@user:ann\nitem:i0#role39@group:g#member\n"+repeated(20_000, "box:b#item@item:i%\nitem:i%#open39@user:*"))
	w.expectWithin(w.query("box:b#use@user:ann"), Allowed, 10_000)
	w.expectWithin(w.query("box:b#use@user:bob"), Denied, 10_000)

	listed := 0
	q := &ObjectsQuery{Type: "item", Permission: "use", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Now: noon}
	cost, err := w.graph.ListObjects(t.Context(), w.view(), q, func(Listed) bool {
		listed++
		return true
	})
	if err != nil || listed != 1 || cost.Reads > 1000 {
		t.Errorf("got %d items after %d reads, %v, want 1 after at most 1,000", listed, cost.Reads, err)
	}
}

// rejectingLender is a Lender that rejects every lease, and counts the rejections.
type rejectingLender struct {
	pauses
	rejections int
}

func (l *rejectingLender) Lease(context.Context) Lease { return l }
func (l *rejectingLender) Release()                    {}
func (l *rejectingLender) Raise(int64) error {
	l.rejections++
	return errNoMemory
}

var errNoMemory = errors.New("no memory")

// A reverse search that cannot finish costs at most twice the reads of the walk. It does not count against
// the check's read limit, and it stops if it cannot reserve memory.
func TestNarrowing_NeverFailsACheck(t *testing.T) {
	w := newWorld(t, `
		definition user {}
		definition role { relation holder: user }
		definition right {
			relation role: role
			relation banned: user
			permission has = role->holder - banned
		}`, repeated(5000, "right:r#role@role:a%\nrole:a%#holder@user:u%")+repeated(20_000, "role:b%#holder@user:ann"))
	q := w.query("right:r#has@user:ann")
	w.graph.SetSearchMode(SearchNever)
	plain, _ := w.runQuery(q)
	w.graph.SetSearchMode(SearchAlways)
	q.Limits.Reads = plain.Reads
	w.expectWithin(q, Denied, 3*plain.Reads)

	lender := &rejectingLender{}
	q.Scheduler = lender
	w.expectWithin(q, Denied, 3*plain.Reads)
	if lender.rejections != 1 {
		t.Errorf("got %d refused leases, want 1", lender.rejections)
	}
}

// A list also continues without its reverse searches if they cannot reserve memory, unless that could change
// the positions of its results.
func TestNarrowing_NeverFailsAList(t *testing.T) {
	w := newWorld(t, `
		definition user {}
		definition role { relation holder: user }
		definition right {
			relation viewer: user
			relation role: role
			relation parent: right
			permission held = role->holder + parent->held
			permission has = viewer - held
		}`, "right:r#viewer@user:ann\nright:r#parent@right:p\nright:p#parent@right:q\nright:q#parent@right:s\n"+
		repeated(5000, "right:r#role@role:a%\nrole:a%#holder@user:u%")+repeated(20_000, "role:b%#holder@user:ann"))
	lender := &rejectingLender{}
	q := &ObjectsQuery{Type: "right", Permission: "has", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Now: noon, Scheduler: lender}
	var got []Listed
	add := func(l Listed) bool {
		got = append(got, l)
		return true
	}
	if _, err := w.graph.ListObjects(t.Context(), w.view(), q, add); err != nil || len(got) != 1 || got[0].Decision != Allowed || lender.rejections == 0 {
		t.Errorf("got %+v, %v after %d refused leases, want right:r after at least one", got, err, lender.rejections)
	}
	q.Limits.Depth = 2
	if _, err := w.graph.ListObjects(t.Context(), w.view(), q, add); !errors.Is(err, errNoMemory) {
		t.Errorf("got %v at the depth limit, want the refusal of memory", err)
	}
}

// A caller may send all groups from an identity token as contextual tuples, up to the limit.
func TestContextual_ManyGroups(t *testing.T) {
	w := newWorld(t, wideSchema, "doc:a#viewer@group:g0#member")
	q := w.query("doc:a#view@user:ann")
	q.Contextual = parseTuples(t, repeated(1000, "group:g%#member@user:ann"))
	w.expectWithin(q, Allowed, 10)
	q.Contextual[0] = parseTuples(t, "doc:a#viewer@group:g999#member")[0]
	w.expectWithin(q, Allowed, 10)
	q.Contextual = parseTuples(t, repeated(1001, "group:g%#member@user:ann"))
	if _, err := w.runQuery(q); !errors.As(err, new(*LimitError)) {
		t.Errorf("got %v for 1,001 tuples, want a LimitError", err)
	}
}
