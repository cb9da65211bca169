package dbsync

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/harness"
)

var testNow = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// in returns the expiry that lies d after testNow.
func in(d time.Duration) int64 { return testNow.Add(d).UnixNano() }

// match compares rows with stored tuples at testNow, and finishes a second later.
func match(t *testing.T, shape string, rows []postgres.Row, stored ...string) ([]Difference, []BadRow) {
	t.Helper()
	m := newMatcher(testRules(t), parseShape(t, shape), keySet{IsAll: true}, testNow)
	for _, row := range rows {
		m.addRow(row)
	}
	for _, found := range harness.Tuples(t, stored...) {
		m.addStored(found)
	}
	return m.finish(testNow.Add(time.Second), keySet{})
}

func TestMatcher_FindsTheDifferences(t *testing.T) {
	ann := func(caveat, context string, expires int64) postgres.Row {
		return postgres.Row{Object: "a", Subject: "ann", Caveat: caveat, Context: context, Expires: expires}
	}
	const plain = "doc:a#viewer@user:ann"
	for name, test := range map[string]struct {
		rows         []postgres.Row
		stored, want []string
	}{
		"equal, with a repeated row": {rows: []postgres.Row{ann("", "", 0), ann("", "", 0)}, stored: []string{plain}},
		"missing and surplus": {
			rows: []postgres.Row{ann("", "", 0)}, stored: []string{"doc:0#viewer@user:bob"},
			want: []string{"extra    doc:0#viewer@user:bob", "missing  " + plain},
		},
		"other shapes":            {stored: []string{"doc:a#viewer@user:*", "doc:a#viewer@team:x#member"}},
		"an empty context":        {rows: []postgres.Row{ann("", "{}", 0)}, stored: []string{plain}},
		"another text of context": {rows: []postgres.Row{ann("limit", `{"n": 1, "max": 2}`, 0)}, stored: []string{plain + `[limit:{"max":2,"n":1}]`}},
		"another context": {
			rows: []postgres.Row{ann("limit", `{"max": 3}`, 0)}, stored: []string{plain + `[limit:{"max":2}]`},
			want: []string{"changed  " + plain + `[limit:{"max":2}] to ` + plain + `[limit:{"max":3}]`},
		},
		"microseconds": {
			rows: []postgres.Row{ann("", "", in(time.Hour+time.Microsecond))}, stored: []string{plain + "[expiration:2030-01-01T01:00:00.000001Z]"},
		},
		"an expired row":                      {rows: []postgres.Row{ann("", "", in(-time.Hour))}, stored: []string{plain}, want: []string{"extra    " + plain}},
		"a row that has just expired":         {rows: []postgres.Row{ann("", "", in(0))}, stored: []string{plain}, want: []string{"extra    " + plain}},
		"an expired row beside a live one":    {rows: []postgres.Row{ann("", "", 1), ann("", "", 0), ann("", "", in(0))}, stored: []string{plain}},
		"an expired row with a bad ID":        {rows: []postgres.Row{{Object: "a b", Subject: "ann", Expires: 1}}},
		"a row that expires during the reads": {rows: []postgres.Row{ann("", "", in(time.Millisecond))}},
		"an expired tuple without a row": {
			stored: []string{plain + "[expiration:2029-12-31T23:00:00Z]"}, want: []string{"extra    " + plain + "[expiration:2029-12-31T23:00:00Z]"},
		},
		"a tuple that expires by a slow clock": {rows: []postgres.Row{ann("", "", in(-time.Hour))}, stored: []string{plain + "[expiration:2029-12-31T23:00:00Z]"}},
	} {
		differences, bad := match(t, "doc#viewer@user", test.rows, test.stored...)
		wantLines(t, name, differences, test.want...)
		wantLines(t, name+": bad rows", bad)
	}
}

func TestMatcher_SkipsABadRowUnlessItMayRevokeAccess(t *testing.T) {
	good := postgres.Row{Object: "a", Subject: "ann"}
	wrongContext := postgres.Row{Object: "a", Subject: "ann", Caveat: "limit", Context: `{"max": "many"}`}
	expiring := postgres.Row{Object: "a", Subject: "ann", Expires: in(time.Hour)}
	limited := postgres.Row{Object: "a", Subject: "ann", Caveat: "limit"}
	for _, test := range []struct {
		shape   string
		rows    []postgres.Row
		problem string
		holds   bool
	}{
		{"doc#viewer@user", []postgres.Row{{Object: "a b", Subject: "ann"}}, "the object is not a valid ID", false},
		{"doc#viewer@user", []postgres.Row{{Object: "a", Subject: "*"}}, "wildcards need a key of their own", false},
		{"doc#viewer@user:*", []postgres.Row{good}, `must be "*"`, false},
		{"doc#viewer@user", []postgres.Row{{Object: "a", Subject: "ann", Context: `{"max": 1}`}}, "no caveat", false},
		{"doc#viewer@user", []postgres.Row{{Object: "a", Subject: "ann", Caveat: "limit", Context: "[1]"}}, "JSON object", false},
		{"doc#viewer@user", []postgres.Row{{Object: "a", Subject: "ann", Caveat: "limits"}}, "is not a caveat", false},
		{"doc#viewer@team#member", []postgres.Row{{Object: "a", Subject: "x y"}}, "the subject is not a valid ID", false},
		{"doc#banned@user", []postgres.Row{{Object: "a", Subject: "a nn"}}, "the subject is not a valid ID", false},
		{"doc#banned@user", []postgres.Row{{Subject: "ann"}}, "the object is NULL", true},
		{"doc#banned@user", []postgres.Row{wrongContext}, "caveat.context", true},
		{"doc#banned@user", []postgres.Row{limited, expiring, limited}, "different caveats", true},
		{"doc#banned@team#member", []postgres.Row{{Object: "a", Subject: "x y"}}, "the subject is not a valid ID", true},
		{"team#member@user", []postgres.Row{{Object: "x y", Subject: "ann"}}, "the object is not a valid ID", true},
	} {
		differences, bad := match(t, test.shape, test.rows)
		if len(differences) > 0 || len(bad) != 1 || !strings.Contains(bad[0].Problem, test.problem) || bad[0].HoldsBackGrants != test.holds {
			t.Errorf("%s, %+v: got %v and %+v; want only a bad row with %q and HoldsBackGrants %v", test.shape, test.rows, differences, bad, test.problem, test.holds)
		}
	}
	for _, rows := range [][]postgres.Row{{wrongContext}, {limited, expiring}} {
		differences, _ := match(t, "doc#viewer@user", rows, "doc:a#viewer@user:ann")
		wantLines(t, "the old grant", differences, "extra    doc:a#viewer@user:ann")
		differences, _ = match(t, "doc#banned@user", rows, "doc:a#banned@user:ann")
		wantLines(t, "the old ban", differences)
	}
}

func TestMatcher_BanExpiredOnlyByTheClusterClockIsABadRow(t *testing.T) {
	r := harness.Must(newRules(`use expiration
		definition user {}
		definition doc {
			relation viewer: user with expiration
			relation banned: user with expiration
			permission view = viewer - banned
		}`)).at(testNow.Add(time.Hour))
	for shape, wantBad := range map[string]int{"doc#banned@user": 1, "doc#viewer@user": 0} {
		m := newMatcher(r, parseShape(t, shape), keySet{IsAll: true}, testNow)
		m.addRow(postgres.Row{Object: "a", Subject: "short", Expires: in(time.Minute)})
		m.addRow(postgres.Row{Object: "a", Subject: "long", Expires: in(2 * time.Hour)})
		differences, bad := m.finish(testNow, keySet{})
		if len(bad) != wantBad || len(differences) != 2-wantBad || (wantBad > 0 && (bad[0].Subject != "short" || !bad[0].HoldsBackGrants)) {
			t.Errorf("%s: got %v and the bad rows %v, want %d bad rows that hold back grants", shape, differences, bad, wantBad)
		}
	}
}

func TestMatcher_MergesTheRowsOfOneTupleInAnyOrder(t *testing.T) {
	row := func(caveat, context string, expires int64) postgres.Row {
		return postgres.Row{Object: "a", Subject: "ann", Caveat: caveat, Context: context, Expires: expires}
	}
	forever, hour, day := row("", "", 0), row("", "", in(time.Hour)), row("", "", in(24*time.Hour))
	one, two, invalid := row("limit", `{"max": 1}`, 0), row("limit", `{"max": 2}`, 0), row("limits", "", 0)
	const none = "no tuple"
	for _, test := range []struct {
		rows []postgres.Row
		// want is the text of the tuple after its subject.
		want string
		bad  int
	}{
		{[]postgres.Row{forever, hour, day}, "", 0},
		{[]postgres.Row{hour, day, row("", "", 1)}, "[expiration:2030-01-02T00:00:00Z]", 0},
		{[]postgres.Row{one, two, hour, forever}, "", 0},
		{[]postgres.Row{one, row("limit", `{"max":1}`, 0)}, `[limit:{"max":1}]`, 0},
		{[]postgres.Row{invalid, forever}, "", 1},
		{[]postgres.Row{one, two, day}, none, 1},
		{[]postgres.Row{one, hour, day}, none, 1},
	} {
		for i := range 2 * len(test.rows) {
			first := i / 2
			rows := slices.Concat(test.rows[first:], test.rows[:first])
			if i%2 == 1 {
				slices.Reverse(rows)
			}
			for _, relation := range []string{"viewer", "banned"} {
				differences, bad := match(t, "doc#"+relation+"@user", rows)
				got := none
				if len(differences) > 0 {
					_, got, _ = strings.Cut(differences[0].String(), "@user:ann")
				}
				if got != test.want || len(bad) != test.bad {
					t.Errorf("%s, %v: got %q and the bad rows %v, want %q and %d", relation, rows, got, bad, test.want, test.bad)
				}
			}
		}
	}
}
