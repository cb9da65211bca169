package store

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// These expiry times are chosen relative to the time of the tests' commands, which is 01:00.
const (
	past   = "[expiration:1970-01-01T00:30:00Z]"
	future = "[expiration:1970-01-01T02:00:00Z]"
)

func numbered(format string, n int) []string {
	texts := make([]string, n)
	for i := range texts {
		texts[i] = fmt.Sprintf(format, i)
	}
	return texts
}

// TestExpired_AgreesWithTheScan compares Expired with a full scan, also in compacted and restored stores.
func TestExpired_AgreesWithTheScan(t *testing.T) {
	harness.SkipUnderRace(t)
	eachSeed(t, 100, func(t *testing.T, h *history) {
		for name, s := range h.stores {
			for _, at := range []int64{s.Time() / 2, s.Time(), math.MaxInt64} {
				var want []tuple.Key
				for tp := range harness.Must(s.View("default", 0)).Tuples(tuple.Filter{}) {
					if unixnano.HasPassed(tp.ExpireTime, at) {
						want = append(want, tp.Key())
					}
				}
				if diff := cmp.Diff(want, s.Expired("default", at, math.MaxInt)); diff != "" {
					t.Fatalf("%s store at %d: %s", name, at, diff)
				}
			}
		}
	})
}

func TestExpired_ReadsOnlyBlocksThatAreDue(t *testing.T) {
	s, now := ready(t), int64(time.Hour)
	apply(t, s, 2, write(t, OpTouch, numbered("doc:a%d#viewer@user:x", 3*expiryBlock)...), write(t, OpTouch, "doc:old#viewer@user:x"+past),
		write(t, OpTouch, numbered("doc:b%d#viewer@user:x"+future, 2*expiryBlock)...))
	index := &s.state.Load().tenant("default").gen.Load().expiries
	if block, ok := index.nextExpired(0, now); !ok || block != 3 {
		t.Errorf("nextExpired = %d, %v, want 3, true", block, ok)
	}
	apply(t, s, 3, write(t, OpTouch, "doc:old#viewer@user:x"+future))
	if keys := s.Expired("default", now, 10); len(keys) != 0 {
		t.Errorf("after the renewal: got the expired tuples %v, want none", keys)
	}
	if block, ok := index.nextExpired(0, now); ok {
		t.Errorf("nextExpired returned block %d, want no block", block)
	}
	if n := len(s.Expired("default", 2*now, 1500)); n != 1500 {
		t.Errorf("got %d tuples, want the limit of 1500", n)
	}
}

func TestDeleteExpired_KeepsRenewedTuples(t *testing.T) {
	for _, renewed := range []string{"", future, "[ip]"} {
		s, now := ready(t), int64(time.Hour)
		apply(t, s, 2, write(t, OpTouch, "doc:a#banned@user:*"+past, "doc:a#banned@group:g#member"+past, "doc:a#banned@group:g"))
		racing := DeleteExpired(write(t, OpDelete), s.Expired("default", now, 10))
		outs := apply(t, s, 3, write(t, OpTouch, "doc:a#banned@user:*"+renewed), racing[0])
		again := apply(t, s, 4, DeleteExpired(write(t, OpDelete), s.Expired("default", now, 10))...)
		var got []string
		for tp := range harness.Must(s.View("default", 0)).Tuples(tuple.Filter{}) {
			got = append(got, tp.String())
		}
		diff := cmp.Diff([]string{"doc:a#banned@group:g", "doc:a#banned@user:*" + renewed}, got)
		if diff != "" || outs[1].Code != CodePrecondition || again[0].Code != OK {
			t.Errorf("got %v and then %v, want CodePrecondition and then OK; tuples (-want +got):\n%s", outs[1], again[0], diff)
		}
	}
}

func TestDeleteExpired_KeepsTheLimitsOfCommands(t *testing.T) {
	long := strings.Repeat("x", tuple.MaxIDLen-10)
	for _, format := range []string{"doc:%d#viewer@user:x", "doc:" + long + "%d#viewer@user:" + long} {
		var keys []tuple.Key
		for _, text := range numbered(format, 2500) {
			keys = append(keys, parse(t, text).Key())
		}
		n := 0
		for _, c := range DeleteExpired(write(t, OpDelete), keys) {
			if size, err := len(c.Append(nil)), c.Validate(); size > MaxCommandBytes || err != nil {
				t.Errorf("got a command of %d bytes with the error %v, want a valid command of at most %d bytes", size, err, MaxCommandBytes)
			}
			n += len(c.Updates)
		}
		if n != len(keys) {
			t.Errorf("the commands delete %d tuples, want %d", n, len(keys))
		}
	}
}

// A replacement that left expired tuples would depend on the clock, so it must fail instead.
func TestReplace_CountsExpiredTuples(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, numbered("doc:a#viewer@user:u%d"+past, MaxReplaced)...), write(t, OpTouch, "doc:a#viewer@user:live"+future))
	if got := apply(t, s, 3, write(t, OpReplace, "doc:a#viewer@user:x"))[0].Code; got != CodeTooManyReplaced {
		t.Errorf("got %v, want CodeTooManyReplaced", got)
	}
}
