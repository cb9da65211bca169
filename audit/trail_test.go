package audit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

func open(t *testing.T, dir string, o Options) *Trail {
	t.Helper()
	o.Node = "n1"
	trail, err := Open(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	return trail
}

func closed(t *testing.T, trail *Trail) {
	t.Helper()
	if err := trail.Close(); err != nil {
		t.Fatal(err)
	}
}

// write records one command at each revision. Its time is the revision, taken as Unix seconds.
func write(t *testing.T, trail *Trail, revisions ...uint64) {
	t.Helper()
	for _, rev := range revisions {
		k, err := tuple.ParseTuple(fmt.Sprintf("doc:%d#viewer@user:ann", rev))
		if err != nil {
			t.Fatal(err)
		}
		trail.Changed(&store.Effect{
			Revision: rev, Incarnation: 1, Time: int64(rev) * 1e9, Written: []tuple.Tuple{k},
			Command: &store.Command{Kind: store.KindWrite, Tenant: "default", Actor: "ops"},
		})
		trail.Applied(rev, int64(rev)*1e9)
	}
}

// read returns all records that a query selects, page by page, as a list of revisions, gaps and rejected
// calls.
func read(t *testing.T, trail *Trail, q Query, others map[string]Reader) string {
	t.Helper()
	var out []string
	for {
		page, err := trail.Read(context.Background(), q, others)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range page.Records {
			switch r.Kind {
			case Gap:
				out = append(out, fmt.Sprintf("gap %d-%d", r.After, r.Revision))
			case Rejected:
				out = append(out, fmt.Sprintf("%s×%d", r.Reason, r.Count))
			default:
				out = append(out, fmt.Sprint(r.Revision))
			}
		}
		q.From = page.Next
		if page.End {
			return strings.Join(out, " ")
		}
	}
}

func TestTrail_Paginates(t *testing.T) {
	trail := open(t, t.TempDir(), Options{Now: func() time.Time { return time.Unix(3, 5e8) }})
	defer closed(t, trail)
	write(t, trail, 1, 2, 3)
	trail.Rejected(Rejection{Code: "UNAUTHENTICATED", Reason: "MISSING_KEY"})
	write(t, trail, 4, 5)
	for _, limit := range []int{1, 2, 100} {
		if got := read(t, trail, Query{Limit: limit}, nil); got != "1 2 3 MISSING_KEY×1 4 5" {
			t.Errorf("limit %d: %s", limit, got)
		}
		q := Query{Limit: limit, Since: time.Unix(2, 0), Until: time.Unix(4, 0)}
		if got := read(t, trail, q, nil); got != "2 3 MISSING_KEY×1" {
			t.Errorf("limit %d, from 2 s to 4 s: %s", limit, got)
		}
	}
}

func TestTrail_ReadsWhatWasWrittenBeforeASync(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	for rev := uint64(1); rev <= 5; rev++ {
		write(t, trail, rev)
		if err := trail.Sync(); err != nil {
			t.Fatal(err)
		}
		for at := range rev {
			p, err := trail.ChangesPart(t.Context(), Request{At: at})
			if first, _, _ := positionOf(p.Lines); err != nil || first.at != at+1 {
				t.Errorf("after revision %d of %d: begins with %v, %v", at, rev, first, err)
			}
		}
	}
}

func TestTrail_ReadsRejectedCallsAfterACrash(t *testing.T) {
	dir, crashed := t.TempDir(), t.TempDir()
	trail := open(t, dir, Options{})
	defer closed(t, trail)
	trail.Rejected(Rejection{Reason: "MISSING_KEY"})
	if err := errors.Join(trail.rejected.save(false), os.CopyFS(crashed, os.DirFS(dir))); err != nil {
		t.Fatal(err)
	}
	again := open(t, crashed, Options{})
	defer closed(t, again)
	if got := read(t, again, Query{}, nil); got != "MISSING_KEY×1" {
		t.Errorf("read %q", got)
	}
}

func TestTrail_DoesNotMergeRejectionsWithDifferentDetails(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	trail.Rejected(Rejection{Reason: "ACCOUNT_NOT_ACTIVE", Detail: "account_suspended"})
	trail.Rejected(Rejection{Reason: "ACCOUNT_NOT_ACTIVE", Detail: "account_deleted"})
	// A duplicate would not be recorded before the end of the merge window.
	if got, want := read(t, trail, Query{}, nil), "ACCOUNT_NOT_ACTIVE×1 ACCOUNT_NOT_ACTIVE×1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTrail_SurvivesACrash(t *testing.T) {
	dir := t.TempDir()
	trail := open(t, dir, Options{})
	write(t, trail, 1, 2, 3)
	closed(t, trail)
	files, err := filepath.Glob(filepath.Join(dir, "changes", "*"+openSuffix))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	text, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	third := strings.Index(string(text), `{"id":"1-3-0"`)
	if err := os.WriteFile(files[0], slices.Concat(text[:third+20], make([]byte, 100)), 0o600); err != nil {
		t.Fatal(err)
	}
	trail = open(t, dir, Options{})
	defer closed(t, trail)
	write(t, trail, 2, 3, 4) // The Raft log is replayed.
	if got := read(t, trail, Query{}, nil); got != "1 2 3 4" {
		t.Error(got)
	}
}

// A crash may lose some of the commands of a revision. If a snapshot then skips that revision, all of
// its commands are fetched from another member.
func TestTrail_FetchesAllOfARevisionThatACrashHasCut(t *testing.T) {
	whole, dir := open(t, t.TempDir(), Options{}), t.TempDir()
	defer closed(t, whole)
	cut := open(t, dir, Options{})
	for _, trail := range []*Trail{whole, cut} {
		write(t, trail, 1)
		trail.Changed(&store.Effect{Revision: 2, Time: 2e9, Written: []tuple.Tuple{{}}, Command: &store.Command{Kind: store.KindWrite, Tenant: "a"}})
	}
	closed(t, cut)
	whole.Changed(&store.Effect{Revision: 2, Index: 1, Time: 2e9, Written: []tuple.Tuple{{}}, Command: &store.Command{Kind: store.KindWrite, Tenant: "b"}})
	whole.Applied(2, 2e9)
	write(t, whole, 3)
	cut = open(t, dir, Options{})
	defer closed(t, cut)
	cut.Restored(3)
	if err := cut.Fill(t.Context(), []Reader{whole.ChangesPart}); err != nil {
		t.Fatal(err)
	}
	if got := read(t, cut, Query{}, nil); got != "1 2 2 3" {
		t.Error(got)
	}
}

// The hand-written JSON encoder produces the same output as encoding/json.
func TestRecord_IsJSON(t *testing.T) {
	old, err := tuple.ParseTuple(`doc:"1"#viewer@user:ännchen[ip:{"a":"\\<"}][expiration:2030-01-01T00:00:00Z]`)
	if err != nil {
		t.Fatal(err)
	}
	line := AppendChange(nil, "", &store.Effect{
		Revision: 7, Index: 2, Incarnation: 1, Time: 1e18 + 1, Deleted: []tuple.Tuple{old, old}, Written: []tuple.Tuple{old},
		Command: &store.Command{
			Kind: store.KindWrite, Tenant: "default", Actor: "o\"ps", Address: "::1", RequestID: "x", Event: []byte("{}"),
			Records: []store.RecordUpdate{{Key: "secret", Value: []byte("hidden")}, {Key: store.SchemaRecord, Value: []byte("type a\n")}},
		},
	})
	var got Record
	if err := json.Unmarshal(line, &got); err != nil {
		t.Fatalf("%v: %s", err, line)
	}
	want := Record{
		ID: "1-7-2", Kind: Write, Time: time.Unix(0, 1e18+1).UTC(), Revision: 7, Tenant: "default", Caller: "o\"ps", Address: "::1", RequestID: "x",
		Deleted: []string{old.String(), old.String()}, Written: []string{old.String()},
		Records: []string{"secret", "schema"}, Schema: "type a\n", Event: []byte("{}"),
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if strings.Contains(string(line), "hidden") {
		t.Error("a record's value is in the trail")
	}
}

// A node that was restored from a snapshot gets the changes before it from other members, as far
// as they have them.
func TestTrail_FetchesWhatASnapshotSkips(t *testing.T) {
	old := open(t, t.TempDir(), Options{})
	defer closed(t, old)
	old.Restored(2) // it was upgraded from a version without a trail
	if err := old.Fill(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	write(t, old, 3, 4, 5, 6, 7)

	dir := t.TempDir()
	fresh := open(t, dir, Options{})
	fresh.Restored(5)
	write(t, fresh, 6, 7)
	from := EncodeBookmark(bookmark{Revision: 3, Index: lastIndex, Rejected: map[string]uint64{}})
	if _, err := fresh.Read(t.Context(), Query{From: from}, nil); !errors.Is(err, ErrFilling) {
		t.Errorf("before the records are fetched: %v", err)
	}

	silent := func(context.Context, Request) (Part, error) { return Part{}, errors.New("no answer") }
	if err := fresh.Fill(t.Context(), []Reader{silent}); err == nil {
		t.Errorf("nobody answers: %v", err)
	}
	if err := fresh.Fill(t.Context(), []Reader{silent, old.ChangesPart}); err != nil {
		t.Error(err)
	}

	for range 2 {
		if got := read(t, fresh, Query{}, nil); got != "3 4 5 6 7" {
			t.Error(got)
		}
		if got := read(t, fresh, Query{From: from}, nil); got != "4 5 6 7" {
			t.Errorf("from revision 3: %s", got)
		}
		closed(t, fresh)
		fresh = open(t, dir, Options{})
	}
	if n := fresh.Gaps(); n != 0 {
		t.Errorf("%d gaps", n)
	}

	fresh.Restored(9)
	write(t, fresh, 10)
	if err := fresh.Fill(t.Context(), []Reader{old.ChangesPart}); err == nil {
		t.Error("got no error while the other member is still at revision 7, want a retry")
	}

	old.Restored(9) // Now no member will ever have revisions 8 and 9.
	write(t, old, 10)
	if err := fresh.Fill(t.Context(), []Reader{old.ChangesPart}); err != nil {
		t.Error(err)
	}
	if n := fresh.Gaps(); n != 1 {
		t.Errorf("%d gaps, and no member has the changes", n)
	}
	if got := read(t, fresh, Query{}, nil); got != "3 4 5 6 7 gap 7-9 10" {
		t.Error(got)
	}
	closed(t, fresh)
}

func TestTrail_DeletesTheOldestSegments(t *testing.T) {
	dir := t.TempDir()
	trail := open(t, dir, Options{Keep: 3 * day * time.Second})
	write(t, trail, 1*day, 1*day+1, 3*day, 5*day, 7*day) // a segment has at most a day
	if err := trail.Sync(); err != nil {
		t.Fatal(err)
	}
	trail.changes.expire(time.Unix(7*day, 0))
	if got := read(t, trail, Query{}, nil); got != fmt.Sprint(5*day, 7*day) {
		t.Error(got)
	}
	trail.changes.Size = 1
	trail.changes.expire(time.Unix(7*day, 0))
	if got := read(t, trail, Query{}, nil); got != fmt.Sprint(7*day) {
		t.Errorf("too large: %s", got)
	}
	closed(t, trail)
	read1, err := Open(dir, Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	if got := read(t, read1, Query{}, nil); got != fmt.Sprint(7*day) {
		t.Errorf("of a stopped node: %s", got)
	}
}

func TestTrail_CountsRepeatedRejections(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	for i := range 3 * maxAnonymous {
		trail.Rejected(Rejection{Reason: "SAME"})
		trail.Rejected(Rejection{Reason: "OTHER", Address: fmt.Sprint(i)})
	}
	trail.calls.Flush()
	counts := map[string]int{}
	records := 0
	for q := (Query{}); ; {
		page, err := trail.Read(t.Context(), q, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range page.Records {
			records++
			counts[r.Reason] += r.Count
		}
		q.From = page.Next
		if page.End {
			break
		}
	}
	if records > maxAnonymous+5 || counts["SAME"] != 3*maxAnonymous || counts["OTHER"]+counts["OTHERS"] != 3*maxAnonymous {
		t.Errorf("%d records: %v", records, counts)
	}
}

// Clients can make all their rejected calls different, for example with their user agent.
func TestTrail_AClientCannotHideRejectedCallsOfOthers(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	for i := range 2 * maxAnonymous {
		trail.Rejected(Rejection{Call: Call{Event: fmt.Append(nil, i)}, Address: "192.0.2.1", Code: "UNAUTHENTICATED", Reason: "INVALID_IAM_TOKEN"})
	}
	trail.Rejected(Rejection{Address: "192.0.2.2", Code: "PERMISSION_DENIED", Reason: "CALLER_NOT_REGISTRAR"})
	want := strings.Repeat("INVALID_IAM_TOKEN×1 ", maxPerSender) + "OTHERS×1 CALLER_NOT_REGISTRAR×1"
	if got := read(t, trail, Query{}, nil); got != want {
		t.Error(got)
	}
}

func TestTrail_OthersCannotHideTheRejectionOfANamedCaller(t *testing.T) {
	for _, other := range []string{Anonymous, "mallory"} {
		trail := open(t, t.TempDir(), Options{})
		for i := range 2 * maxAnonymous {
			trail.Rejected(Rejection{Call: Call{Caller: other, Event: fmt.Append(nil, i)}, Address: fmt.Sprint("192.0.2.", i%7), Reason: "FLOOD"})
		}
		trail.Rejected(Rejection{Call: Call{Caller: "billing"}, Address: "192.0.2.1", Reason: "MISSING_SCOPE"}) // behind the same proxy
		if got := read(t, trail, Query{Caller: "billing"}, nil); got != "MISSING_SCOPE×1" {
			t.Errorf("after calls of %s: %q", other, got)
		}
		closed(t, trail)
	}
}

func TestTrail_ACallerCannotHideItsRejectionsFromATenant(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	for i := range 2 * maxPerSender {
		// These tenants do not exist.
		trail.Rejected(Rejection{Call: Call{Caller: "mallory", Tenant: fmt.Sprint("t", i)}, Reason: "FLOOD"})
	}
	for _, method := range []string{"Read", "Write", "Export"} {
		trail.Rejected(Rejection{Call: Call{Caller: "mallory", Tenant: "shop"}, Incarnation: 7, Method: method, Reason: "MISSING_SCOPE"})
	}
	trail.calls.Flush()
	if got, want := read(t, trail, Query{Caller: "mallory", Tenant: "shop"}, nil), "OTHERS×1 OTHERS×2"; got != want {
		t.Errorf("the tenant's auditor sees %q, want %q", got, want)
	}
	if got := read(t, trail, Query{Tenant: fmt.Sprint("t", maxPerSender)}, nil); got != "" {
		t.Errorf("a tenant that does not exist has the records %q, want none", got)
	}
}

func TestTrail_AnonymousCallersCannotFillTheLog(t *testing.T) {
	const size = 64 << 20
	trail := open(t, t.TempDir(), Options{Size: size})
	defer closed(t, trail)
	for minute := range 30 {
		for i := range maxAnonymous {
			trail.Rejected(Rejection{Call: Call{Event: fmt.Append(nil, minute)}, Address: fmt.Sprint(i), Reason: "FLOOD"})
		}
		trail.calls.Flush()
	}
	bytes := 0
	for at := uint64(0); ; {
		p, err := trail.RejectedPart(t.Context(), Request{At: at})
		if err != nil {
			t.Fatal(err)
		}
		if p.After == p.Until {
			break
		}
		bytes, at = bytes+len(p.Lines), p.Until
	}
	if bytes == 0 || bytes > size/8/4 {
		t.Errorf("%d bytes", bytes)
	}
}

// A client cannot hide that it replicates a tenant by first exhausting the limit on rejected calls.
func TestTrail_AClientCannotHideItsReplicas(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	for i := range 2 * maxAnonymous {
		trail.Rejected(Rejection{Call: Call{Event: fmt.Append(nil, i)}, Address: fmt.Sprint("192.0.2.", i%10), Code: "PERMISSION_DENIED"})
	}
	trail.Rejected(Rejection{Kind: Replica, Call: Call{Caller: "eve", Tenant: "shop"}, Address: "192.0.2.1"})
	page, err := trail.Read(t.Context(), Query{Caller: "eve"}, nil)
	if err != nil || len(page.Records) != 1 || page.Records[0].Kind != Replica || page.Records[0].Tenant != "shop" {
		t.Errorf("the copy is not recorded: %+v, %v", page, err)
	}
}

func TestTrail_PassesTheModeOnToItsNextFiles(t *testing.T) {
	trail, first := sealedTrail(t)
	for _, name := range []string{first, trail.changes.openName(&segment{after: 3})} {
		if err := os.Chmod(name, 0o640); err != nil {
			t.Fatal(err)
		}
	}
	sealNewest(t, trail)
	write(t, trail, 6)
	if err := trail.Sync(); err != nil {
		t.Fatal(err)
	}
	files, err := os.ReadDir(filepath.Dir(first))
	if err != nil || len(files) < 3 {
		t.Fatalf("got %d files and the error %v, want at least 3 files", len(files), err)
	}
	for _, file := range files {
		if info, err := file.Info(); err != nil || info.Mode() != 0o640 {
			t.Errorf("%s: got %+v and the error %v, want the mode 0640", file.Name(), info, err)
		}
	}
}
