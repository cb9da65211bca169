package store

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Only one node previews a command, so a preview that changed anything would make that node diverge.
func TestPreview_PredictsApplyAndChangesNothing(t *testing.T) {
	previewing, plain := New(Options{}), New(Options{})
	log := mixedLog{r: rand.New(rand.NewPCG(0, 1)), s: plain}
	commands := initWithTimeline(int64(1000 * time.Hour))
	seen := map[Code]int{}
	for rev := uint64(1); rev <= 300; rev++ {
		first := &commands[0]
		isNext := first.Kind == KindWrite && first.Watermark.Resets == plain.Watermark().Resets
		got := previewing.Preview(first)
		apply(t, previewing, rev, commands...)
		want := apply(t, plain, rev, commands...)[0]
		lacksCredit := got.Outcome.Code == CodeHorizon && len(first.Preconditions) > 0 && first.Preconditions[0].readsNewTuples()
		if isNext && got.Outcome.Code != want.Code && !lacksCredit {
			t.Fatalf("revision %d: got the outcome %v, want %v", rev, got.Outcome, want)
		}
		deletesRecord := slices.ContainsFunc(first.Records, func(r RecordUpdate) bool { return r.Delete })
		changesTuples := want.Counts.Created+want.Counts.Changed+want.Counts.Deleted > 0
		if isNext && want.Code == OK && !deletesRecord && (got.DeletedBytes > 0 || got.WritesTuples) != changesTuples {
			t.Fatalf("revision %d: got %+v, want the effect %+v", rev, got, want.Counts)
		}
		seen[want.Code]++
		commands = log.entry()
	}
	compare(t, plain, previewing, nil)
	if seen[OK] < 20 || seen[CodePrecondition] < 20 {
		t.Errorf("got the outcomes %v, want at least 20 successes and failed preconditions", seen)
	}
}

func TestCodec_KeepsTheFieldsOfAdmission(t *testing.T) {
	for _, c := range []Command{{IsPrepaid: true}, {MaxTenants: 3, Limit: 1}, {}} {
		c.Kind, c.Tenant = KindWrite, "shop"
		e, err := DecodeEntry(JoinEntry([][]byte{c.Append(nil)}))
		if err != nil || e.Commands[0].IsPrepaid != c.IsPrepaid || e.Commands[0].MaxTenants != c.MaxTenants {
			t.Errorf("got %+v and %v, want %+v", e, err, c)
		}
	}
}
