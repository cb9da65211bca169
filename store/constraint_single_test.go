package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

var singleParent = NewSingleRelations([]string{"doc#parent"})

// declareSingle returns a command that declares doc#parent single. The command fails if a tuple written since
// the given revision violates that.
func declareSingle(since uint64) Command {
	return Command{
		Kind: KindWrite, Tenant: "default", Records: []RecordUpdate{{Key: SingleRecord, Value: singleParent}},
		Preconditions: []Precondition{{Kind: PreSingle, Since: since}},
	}
}

func TestSingleRelations_HasOnlyItsRelations(t *testing.T) {
	listed := []string{"doc#parent", "doc#p", "a/doc#parent", "doc2#parent", "z#z"}
	single := NewSingleRelations(listed)
	for _, text := range append([]string{"doc#pa", "doc#parents", "oc#parent", "a#a", "zz#z"}, listed...) {
		typ, relation, _ := strings.Cut(text, "#")
		if got, want := single.Has(typ, relation), slices.Contains(listed, text); got != want {
			t.Errorf("%s: got %t, want %t", text, got, want)
		}
	}
}

func TestSingle_ApplyRejectsASecondTuple(t *testing.T) {
	ops := map[byte]Op{'+': OpTouch, '-': OpDelete, '=': OpReplace}
	for updates, want := range map[string]Code{
		"+doc:a#parent@folder:new":                           CodeNotSingle,
		"+doc:a#parent@drive:old":                            CodeNotSingle,
		"+doc:a#parent@folder:new -doc:a#parent@folder:none": CodeNotSingle,
		"+doc:b#parent@folder:one +doc:b#parent@folder:two":  CodeNotSingle,
		"=doc:a#parent@folder:one =doc:a#parent@folder:two":  CodeNotSingle,
		"=doc:a#parent@folder:new +doc:a#parent@folder:old":  CodeNotSingle,
		"+doc:b#parent@folder:*":                             CodeNotSingle,
		"=doc:b#parent@folder:x#viewer":                      CodeNotSingle,
		"+doc:a#parent@folder:old" + expired:                 CodeNotSingle,
		"+doc:a#parent@folder:old[ip]":                       OK,
		"=doc:a#parent@folder:new":                           OK,
		"+doc:a#parent@folder:new -doc:a#parent@folder:old":  OK,
		"+doc:b#parent@folder:new +doc:c#parent@folder:new":  OK,
		"+doc:a#viewer@user:ann +doc:a#viewer@user:*":        OK,
	} {
		s := ready(t)
		apply(t, s, 2, declareSingle(1), write(t, OpTouch, "doc:a#parent@folder:old"))
		c := write(t, OpTouch)
		for text := range strings.FieldsSeq(updates) {
			c.Updates = append(c.Updates, Update{ops[text[0]], parse(t, text[1:])})
		}
		if got := apply(t, restored(t, s), 3, c)[0]; got.Code != want {
			t.Errorf("%s: got %+v, want %q", updates, got, want)
		}
	}
}

// breaksSingle reports whether the newest tuples of s keep doc#parent from being single.
func breaksSingle(t *testing.T, s *Store) bool {
	isTaken := map[tuple.Object]bool{}
	for _, stored := range content(t, s, "default", 0) {
		if isTaken[stored.Object] || !FitsSingle(stored) {
			return true
		}
		isTaken[stored.Object] = true
	}
	return false
}

// The search of the proposer and the precondition together must find exactly the tuples that break the rule, whatever is
// written between them.
func TestSingle_RelationBecomesSingleExactlyIfItsTuplesAllowIt(t *testing.T) {
	seen := map[Code]int{}
	for seed := range uint64(300) {
		r, s := rand.New(rand.NewPCG(seed, 3)), ready(t)
		randomWrite := func() Command {
			text := fmt.Sprintf("doc:%d#parent@folder:%d%s", r.IntN(4), r.IntN(2), []string{"#viewer", expired, "", "", "", "", "", ""}[r.IntN(8)])
			return write(t, []Op{OpTouch, OpDelete, OpReplace}[r.IntN(3)], text)
		}
		apply(t, s, 2, randomWrite(), randomWrite(), randomWrite())
		found := harness.Must(harness.Must(s.View("default", 0)).NotSingle(singleParent, 0, 10, t.Context().Err))
		if want := breaksSingle(t, s); len(found) > 0 != want {
			t.Fatalf("seed %d: got %v in %v, want some: %t", seed, found, texts(t, s, 0), want)
		}
		if len(found) > 0 {
			continue
		}
		apply(t, s, 3, randomWrite(), randomWrite(), randomWrite())
		want := map[bool]Code{false: OK, true: CodePrecondition}[breaksSingle(t, s)]
		if got := apply(t, s, 4, declareSingle(2))[0]; got.Code != want {
			t.Fatalf("seed %d: got %+v for %v, want %q", seed, got, texts(t, s, 0), want)
		}
		seen[want]++
		if want == OK {
			apply(t, s, 5, randomWrite(), randomWrite(), randomWrite(), randomWrite())
			if breaksSingle(t, s) {
				t.Fatalf("seed %d: got %v in a single relation", seed, texts(t, s, 0))
			}
		}
	}
	if seen[OK] < 20 || seen[CodePrecondition] < 20 {
		t.Errorf("got %v, want each outcome at least 20 times", seen)
	}
}

func TestSingle_ApplyReadsOnlyWhatWritesHavePaidFor(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, many(OpTouch, 3000, func(i int) string { return fmt.Sprintf("doc:%d#parent@folder:a", i) }))
	var got []Code
	for _, since := range []uint64{1, 1, 2} {
		out, steps, limit := applyCounted(t, s, declareSingle(since))
		if steps > limit {
			t.Errorf("since %d: got %d steps, want at most %d", since, steps, limit)
		}
		got = append(got, out.Code)
	}
	if want := []Code{OK, CodeHorizon, OK}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSingle_WriteDoesNotReadEarlierParents(t *testing.T) {
	s := New(Options{CollectMin: 1 << 30})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"}, declareSingle(0))
	for i := range 5000 {
		apply(t, s, s.Revision()+1, write(t, OpReplace, fmt.Sprint("doc:a#parent@folder:", i)))
	}
	if out, steps, _ := applyCounted(t, s, write(t, OpTouch, "doc:a#parent@folder:4999")); out.Code != OK || steps > 200 {
		t.Errorf("got %+v after %d steps, want success after at most 200", out, steps)
	}
}
