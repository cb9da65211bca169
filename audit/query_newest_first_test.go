package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestRead_NewestFirstIsTheReverse(t *testing.T) {
	var now atomic.Int64
	o := Options{Now: func() time.Time { return time.Unix(0, now.Load()) }}
	trail, other := open(t, t.TempDir(), o), open(t, t.TempDir(), o)
	defer closed(t, trail)
	defer closed(t, other)
	write(t, trail, 1, 2, 3)
	trail.Restored(5)
	if err := trail.Fill(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	write(t, trail, 6, 7, 8)
	// Within one millisecond, the other node rejects more calls than fit into a Part.
	for i := range 600 {
		now.Store(15e8 + int64(i)*1000)
		other.Rejected(Rejection{Call: Call{Caller: fmt.Sprint(i % 10)}, Reason: fmt.Sprint("other", i), Message: strings.Repeat("x", maxMessage)})
	}
	now.Store(65e8)
	trail.Rejected(Rejection{Reason: "own"})
	now.Store(10e9)
	others := map[string]Reader{"n2": other.RejectedPart}
	isRare := func(r *Record) bool {
		return !strings.HasPrefix(r.Reason, "other") || strings.HasSuffix(r.Reason, "99")
	}
	for _, q := range []Query{
		{}, {Limit: 250}, {Limit: 1, Match: isRare}, {Limit: 2, Since: time.Unix(2, 0)},
		{Limit: 1, Since: time.Unix(2, 0), Until: time.Unix(8, 0)}, {Until: time.Unix(2, 0)},
	} {
		want := strings.Fields(strings.ReplaceAll(read(t, trail, q, others), "gap ", "gap"))
		slices.Reverse(want)
		q.NewestFirst = true
		if got := strings.Fields(strings.ReplaceAll(read(t, trail, q, others), "gap ", "gap")); !slices.Equal(got, want) || len(got) < 5 {
			t.Errorf("%+v:\n got %v\nwant %v", q, got, want)
		}
	}

	others["n3"] = func(context.Context, Request) (Part, error) { return Part{}, errors.New("no answer") }
	page, err := trail.Read(t.Context(), Query{NewestFirst: true, Limit: 1}, others)
	if err != nil || !slices.Equal(page.Missing, []string{"n3"}) {
		t.Fatal(page, err)
	}
	write(t, trail, 9)
	if next, err := trail.Read(t.Context(), Query{NewestFirst: true, Limit: 1, From: page.Next}, nil); err != nil || next.Records[0].Revision != 7 {
		t.Error("the page after a new change:", next, err)
	}
	if _, err := trail.Read(t.Context(), Query{From: page.Next}, nil); !errors.Is(err, ErrPosition) {
		t.Error("a position of the other order:", err)
	}
}
