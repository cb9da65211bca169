package audit

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/store"
)

func TestRead_FindsRecordsBehindAJump(t *testing.T) {
	const year = int64(365 * 24 * time.Hour)
	var now atomic.Int64
	trail := open(t, t.TempDir(), Options{Now: func() time.Time { return time.Unix(0, now.Load()) }})
	defer closed(t, trail)
	write(t, trail, 1)
	now.Store(year)
	reset := &store.Command{Kind: store.KindResetTime}
	trail.Changed(&store.Effect{Revision: 2, Incarnation: 1, Time: year, Command: reset})
	trail.Applied(2, 2e9)
	trail.Rejected(Rejection{Reason: "during"})
	write(t, trail, 3)
	now.Store(35e8)
	trail.Rejected(Rejection{Reason: "after"})

	isChange := func(r *Record) bool { return r.Kind != Rejected }
	isRejection := func(r *Record) bool { return r.Kind == Rejected }
	until := time.Unix(4, 0)
	for _, tc := range []struct {
		query Query
		want  string
	}{
		{Query{Until: until, Match: isChange}, "1 3"},
		{Query{Until: until, Match: isChange, NewestFirst: true}, "3 1"},
		{Query{Until: until, Match: isRejection}, "after×1"},
		{Query{Match: isRejection, NewestFirst: true}, "after×1 during×1"},
		{Query{Match: func(r *Record) bool { return r.Kind == TimeChange && r.Message != "" }}, "2"},
	} {
		if got := read(t, trail, tc.query, nil); got != tc.want {
			t.Errorf("%+v: got %q, want %q", tc.query, got, tc.want)
		}
	}
}

func TestLog_SegmentOfAJumpExpiresWithTheNext(t *testing.T) {
	now := time.Unix(1e9, 0)
	for next, want := range map[time.Duration]bool{time.Minute: false, 2 * time.Hour: true} {
		l := &log{Options: Options{Keep: time.Hour}, segments: []*segment{{last: now.AddDate(1, 0, 0)}, {last: now.Add(-next)}}}
		if got := l.isOldestExpired(now); got != want {
			t.Errorf("the next segment is %v old: got expired %v, want %v", next, got, want)
		}
	}
}

func TestPageBuilder_DoesNotDecodeRecordsAfterUntil(t *testing.T) {
	page := NewPageBuilder(Query{Until: time.Unix(1, 0)})
	line := AppendLine(nil, &Record{Kind: Rejected, Time: time.Unix(1, 0)})
	if err := page.Add(line[:len(line)-2]); err != nil {
		t.Errorf("got %v for a line that cannot be decoded, want it to be skipped", err)
	}
}
