package disk

import (
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

// The snapshot ends with entry 5 of term 2.
func TestScan_DeletesOnlyALogThatTheSnapshotHasReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		log           logSpan
		term, corrupt uint64
		want          logSpan
		wantVisits    int
	}{
		"the same term":                   {log: logSpan{1, 8}, term: 2, want: logSpan{1, 8}, wantVisits: 3},
		"an earlier term":                 {log: logSpan{1, 8}, term: 1},
		"a later term":                    {log: logSpan{1, 8}, term: 3},
		"a mismatch in the last entry":    {log: logSpan{1, 5}, term: 1},
		"a mismatch in the first entry":   {log: logSpan{5, 8}, term: 1},
		"corruption after a mismatch":     {log: logSpan{1, 8}, term: 1, corrupt: 7},
		"a log that ends too early":       {log: logSpan{1, 4}, term: 2},
		"the snapshot's entry is missing": {log: logSpan{6, 8}, term: 3, want: logSpan{6, 8}, wantVisits: 3},
		"the snapshot's entry is corrupt": {log: logSpan{1, 8}, term: 2, corrupt: 5, want: logSpan{6, 8}, wantVisits: 3},
	} {
		t.Run(name, func(t *testing.T) {
			d := open(t, nil)
			members := raft.Configuration{Servers: []raft.Server{{ID: "n1"}}}
			d.Snapshots.current = raft.SnapshotMeta{ID: "2-5-0", Index: 5, Term: 2, Configuration: members}
			harness.Must(0, d.Stable.SetUint64(termKey, 3))

			var entries []*raft.Log
			for i := c.log.first; i <= c.log.last; i++ {
				entries = append(entries, &raft.Log{Index: i, Term: c.term, Data: []byte("command")})
			}
			entries = WithChecksums(entries)
			if c.corrupt > 0 {
				entries[c.corrupt-c.log.first].Term++
			}
			harness.Must(0, d.Log.inner.StoreLogs(entries))

			visits := 0
			scanned, err := d.Scan(func([]byte) { visits++ })
			if err != nil || len(scanned.Members.Servers) != 1 {
				t.Fatalf("got the members %v and error %v, want %v", scanned.Members, err, members)
			}

			got := logSpan{harness.Must(d.Log.inner.FirstIndex()), harness.Must(d.Log.inner.LastIndex())}
			if got != c.want || visits != c.wantVisits {
				t.Errorf("got the entries %v and %d visits, want %v and %d", got, visits, c.want, c.wantVisits)
			}
		})
	}
}

// undeletableLog fails every deletion.
type undeletableLog struct{ raft.LogStore }

func (undeletableLog) DeleteRange(_, _ uint64) error { return syscall.EIO }

// The next Scan may delete the whole log, so an append that was already on its way must not be acknowledged.
func TestLog_StoresNothingAfterAFailedTruncation(t *testing.T) {
	d := open(t, nil)
	d.opts.Fail = func(error) {}
	d.Log.inner = undeletableLog{d.Log.inner}
	harness.Must(0, d.Log.StoreLog(&raft.Log{Index: 1, Term: 1}))

	if err := d.Log.DeleteRange(1, 1); err == nil {
		t.Fatal("got no error from the truncation, want one")
	}
	if err := d.Log.StoreLog(&raft.Log{Index: 2, Term: 2}); err == nil {
		t.Error("got no error from the next append, want one")
	}
}
