package validationfile

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/test/random"
)

func validateText(t *testing.T, text string) (*File, *Result) {
	t.Helper()
	f, err := ParseText([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	r, err := f.Validate(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return f, r
}

func indented(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") + "\n" }

// The prover's own tests use the oracle. Here the evaluator must confirm the counterexamples, and they
// must work when they are pasted into the file.
func TestValidate_CounterexamplesCanBePasted(t *testing.T) {
	pasted := 0
	for seed := range uint64(40) {
		s := random.Schema(rand.New(rand.NewPCG(seed, 1)), random.Kinds{Negation: true, Traits: seed%2 == 0})
		head := "schema: |-\n" + indented(schema.Print(s))
		d := s.Definitions[1]
		first, last := d.Relations[0].Name, d.Relations[len(d.Relations)-1].Name
		_, r := validateText(t, fmt.Sprintf("%snever:\n  - %s: %s - %s\n", head, d.Name, last, first))
		proof := r.Proofs[0]
		if proof.Verdict == prove.Undecided {
			t.Errorf("seed %d: got %s, want a verdict", seed, proof)
		}
		if proof.Verdict != prove.Violated {
			continue
		}
		pasted++
		c := proof.Counterexample
		_, r = validateText(t, fmt.Sprintf("%srelationships: |-\n%sassertions:\n  assertTrue: ['%s#%s@%s']\n  assertFalse: ['%[3]s#%[6]s@%[5]s']\n",
			head, indented(strings.Join(c.Lines, "\n")), c.Object, last, c.Subject, first))
		if len(r.Errors) > 0 {
			t.Errorf("seed %d: got %v for the tuples %q, want no errors", seed, r.Errors, c.Lines)
		}
	}
	if pasted < 10 {
		t.Errorf("got %d counterexamples, want at least 10", pasted)
	}
}

func TestValidate_CounterexampleNamesAFalseCaveat(t *testing.T) {
	_, r := validateText(t, `schema: |-
  caveat open(hour int) { hour > 8 }
  definition user {}
  definition team { relation member: user }
  definition doc { relation team: team | team with open }
never:
  - doc: team->member - team.all(member)
`)
	want := []string{
		"doc:doc1#team@team:team1",
		"// The caveat open of the next tuple is false.",
		`doc:doc1#team@team:team2[open:{"hour":8}]`,
		"team:team1#member@user:user1",
		`// If no doc has two tuples in team, add doc#team to the list "single".`,
	}
	if c := r.Proofs[0].Counterexample; c == nil || !slices.Equal(c.Lines, want) {
		t.Errorf("got %s with %v, want the tuples %q", r.Proofs[0], c, want)
	}
}

func TestValidate_CounterexampleAvoidsTheObjectsOfTests(t *testing.T) {
	_, r := validateText(t, `schema: |-
  definition user {}
  definition doc { relation viewer: user }
assertions:
  assertFalse: [doc:doc1#viewer@user:user1]
validation:
  doc:doc2#viewer: []
never:
  - doc: viewer
`)
	if got, want := r.Errors[0].Reason, "doc:doc3#viewer@user:user2"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The first invariant looks like the second, but holds in every schema.
func TestValidate_WarnsOfMixedOperatorsInAnInvariant(t *testing.T) {
	_, r := validateText(t, `schema: |-
  definition user {}
  definition doc {
    relation edit: user
    relation view: user
  }
never:
  - doc: edit - view + view - edit
  - doc: (edit - view) + (view - edit)
`)
	const want = `:8: warning: never doc: edit - view + view - edit: "+" and "-" are mixed without parentheses; ` +
		`this means (edit - (view + view)) - edit (mixed-operators-without-parentheses)`
	if got := r.Warnings.Error(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestValidate_FindsContextsForCaveats(t *testing.T) {
	for caveat, want := range map[string]prove.Verdict{
		`(hour int, opens int, closes int) { hour >= opens && hour < closes }`:       prove.Violated,
		`(ip ipaddress, network string) { ip.in_cidr(network) }`:                     prove.Violated,
		`(ip ipaddress) { ip.in_cidr("172.16.0.0/12") }`:                             prove.Violated,
		`(link string, opened list<string>) { link in opened }`:                      prove.Violated,
		`(ticket string, case string, mfa bool) { ticket == case && mfa }`:           prove.Violated,
		`(now timestamp, since timestamp, ttl duration) { now < since + ttl }`:       prove.Violated,
		`(user map<any>, amount double) { user.role == 'boss' && amount > 10000.0 }`: prove.Violated,
		`() { true }`:                prove.Violated,
		`() { false }`:               prove.Undecided,
		`(n int) { n > 5 && n < 3 }`: prove.Undecided,
	} {
		head := "schema: |-\n  caveat c" + caveat + "\n  definition user {}\n  definition doc { relation viewer: user with c }\n"
		_, r := validateText(t, head+"never:\n  - doc: viewer\n")
		if len(r.Proofs) != 1 || r.Proofs[0].Verdict != want || r.Proofs[0].Counterexample == nil {
			t.Errorf("%s: got %v, want %s with tuples", caveat, r.Errors, want)
			continue
		}
		_, r = validateText(t, head+"relationships: |-\n"+indented(r.Errors[0].Reason)+"assertions:\n  assertTrue: [doc:doc1#viewer@user:user1]\n")
		if isAllowed := len(r.Errors) == 0; isAllowed != (want == prove.Violated) {
			t.Errorf("%s: got %v with the pasted tuples, want no error exactly if the invariant is violated", caveat, r.Errors)
		}
	}
}

// countingScheduler fails at a given pause.
type countingScheduler struct {
	unscheduled
	pauses, failAt int
}

var errStopped = errors.New("stopped")

func (s *countingScheduler) Pause(context.Context) error {
	s.pauses++
	if s.pauses >= s.failAt {
		return errStopped
	}
	return nil
}

// A proof that is stopped must not turn into a verdict.
func TestValidateScheduled_StopsProofsAtEveryPause(t *testing.T) {
	f, want := validateText(t, `schema: |-
  definition user {}
  definition doc {
    relation parent: doc
    relation editor: user
    relation viewer: user
    permission edit = editor + parent->edit
    permission view = viewer + edit + parent->view
  }
never:
  - doc: edit - view
  - doc: parent->view - edit
`)
	for failAt := 1; ; failAt++ {
		s := &countingScheduler{failAt: failAt}
		got, err := f.ValidateScheduled(t.Context(), s)
		if s.pauses < failAt {
			if diff := cmp.Diff(want.Proofs, got.Proofs); diff != "" || failAt < 10 {
				t.Errorf("after %d pauses (want at least 10), the proofs differ (-want +got):\n%s", s.pauses, diff)
			}
			return
		}
		if !errors.Is(err, errStopped) {
			t.Fatalf("stopped at pause %d: got %v, want %v", failAt, err, errStopped)
		}
	}
}

func TestCoverage_RemovesEachKindOfOperand(t *testing.T) {
	f, r := validateText(t, `schema: |-
  use partial
  use openfga
  definition user {}
  partial shared {
    relation owner: user
    relation active: user
    permission manage = owner & active
  }
  definition folder { ...shared }
  definition doc {
    ...shared
    relation folder: folder
    relation banned: user
    relation muted: user
    relation viewer: user = _this + owner
    permission view = (viewer + folder->manage + nil) -
      (banned + muted)
  }
relationships: |-
  doc:a#owner@user:ann
  doc:a#folder@folder:f
  folder:f#owner@user:ben
  folder:f#active@user:ben
assertions:
  assertTrue: [doc:a#view@user:ann]
validation:
  doc:a#manage: []
never:
  - doc: view & banned
`)
	coverage, err := f.Coverage(t.Context())
	if err != nil || len(r.Errors) > 0 {
		t.Fatal(err, r.Errors)
	}
	want := []string{
		":8: nothing fails without `owner` in folder#manage",
		":16: nothing fails without `_this` in doc#viewer",
		":17: nothing fails without `+ folder->manage` in doc#view",
		":18: nothing fails without `+ muted` in doc#view",
	}
	if got := strings.Split(coverage.Uncovered.Error(), "; "); !slices.Equal(got, want) || coverage.Operands != 8 || coverage.Percent() != 50 {
		t.Errorf("got %d operands and %q, want 8 and %q", coverage.Operands, got, want)
	}
}

// Coverage skips the tests that do not depend on an operand. Running all of them must give the same result.
func TestCoverage_SkipsOnlyUnaffectedTests(t *testing.T) {
	outcomes := map[bool]int{}
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 2))
		s := random.Schema(r, random.Kinds{Negation: true})
		d := s.Definitions[1]
		name := d.Relations[len(d.Relations)-1].Name
		head := "schema: |-\n" + indented(schema.Print(s))
		_, result := validateText(t, fmt.Sprintf("%snever:\n  - %s: %s\n", head, d.Name, name))
		c := result.Proofs[0].Counterexample
		if c == nil {
			continue
		}
		tests := fmt.Sprintf("relationships: |-\n%sassertions:\n  assertTrue: ['%s#%s@%s']\n", indented(strings.Join(c.Lines, "\n")), c.Object, name, c.Subject)
		f, _ := validateText(t, head+tests)
		suite, err := newSuite(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range operandsOf(suite.schema) {
			got, err := suite.passesWithout(t.Context(), o)
			_, result := validateText(t, "schema: |-\n"+indented(schema.Print(o.removeFrom(suite.schema)))+tests)
			if want := len(result.Errors) == 0; err != nil || got != want {
				t.Errorf("seed %d, without %s in %s#%s: got %t and %v, want %t", seed, o, o.typ, o.relation.Name, got, err, want)
			}
			outcomes[got]++
		}
	}
	if outcomes[true] < 10 || outcomes[false] < 10 {
		t.Errorf("got %v, want at least 10 operands with each outcome", outcomes)
	}
}
