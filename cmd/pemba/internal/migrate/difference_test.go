package migrate

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

// parsed yields the tuples in texts, and an error for a text that is no tuple.
func parsed(texts ...string) iter.Seq2[tuple.Tuple, error] {
	return func(yield func(tuple.Tuple, error) bool) {
		for _, text := range texts {
			if !yield(tuple.ParseTuple(text)) {
				return
			}
		}
	}
}

func TestDiff_ShowsEachDifferenceOnce(t *testing.T) {
	const expiring = "doc:later#viewer@user:ann[expiration:2200-01-02T15:04:05Z]"
	differences, err := diff(
		parsed("doc:same#viewer@user:ann", "doc:gone#viewer@user:ann", expiring, "doc:same#viewer@user:*"),
		parsed("doc:new#viewer@user:ann", "doc:same#viewer@user:ann", "doc:later#viewer@user:ann"))
	var got []string
	for _, d := range differences {
		got = append(got, fmt.Sprint(d.Old, " to ", d.New))
	}
	want := []string{
		"doc:gone#viewer@user:ann to <nil>", expiring + " to doc:later#viewer@user:ann", "doc:same#viewer@user:* to <nil>", "<nil> to doc:new#viewer@user:ann",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}

func TestDiff_ReportsNothingIfASideIsIncomplete(t *testing.T) {
	whole, broken := parsed("doc:a#viewer@user:ann"), parsed("doc:b#viewer@user:ann", "broken")
	first, firstErr := diff(whole, broken)
	second, secondErr := diff(broken, whole)
	if firstErr == nil || secondErr == nil || len(first)+len(second) > 0 {
		t.Errorf("got %v, %v and the errors %v, want only two errors", first, second, errors.Join(firstErr, secondErr))
	}
}
