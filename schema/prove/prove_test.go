package prove

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
)

func parseSchema(t *testing.T, text string) *schema.Schema {
	t.Helper()
	s, err := schema.Parse(text)
	if err == nil {
		_, err = schema.Validate(s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func parseInvariant(t *testing.T, s *schema.Schema, line string) *schema.Invariant {
	t.Helper()
	typ, text, _ := strings.Cut(line, ": ")
	invariant, err := schema.Pauser(pace.Never).ParseInvariant(s, typ, text)
	if err != nil {
		t.Fatal(err)
	}
	return invariant
}

const features = `
use expiration
use self
use openfga
caveat open(hour int) { hour > 8 }
definition user {}
definition robot {
	relation owner: user | robot
	relation stopped: robot:*
	permission me = self
	permission run = self - stopped
}
definition team { relation member: user | team#member }
definition folder {
	relation parent: folder
	relation member: user
	relation editor: user | team#member
	permission edit = editor + parent->edit
	permission view = member + edit + parent->view
	permission broken = (member - parent->member) + parent->broken
	permission odd = member - parent->odd
	permission everywhere = member & parent.all(everywhere)
}
definition doc {
	relation folder: folder | folder with open
	relation place: folder | user
	relation robot: robot
	relation guest: user with expiration | team#member
	relation public: user:*
	relation banned: user | team#member
	relation viewer: user = _this + guest
	relation nobody: doc#nothing
	permission nothing = nil
	permission view = (viewer + public + folder->view) - banned
	permission first = second + guest
	permission second = first + public
	permission liar = guest - liar
}
`

func TestProve_DecidesEachFeature(t *testing.T) {
	s := parseSchema(t, features)
	for line, want := range map[string]string{
		"folder: edit - view":                       "proved",
		"folder: view - edit":                       "violated: folder:1#member@user:0",
		"folder: parent->edit - edit":               "proved",
		"folder: member - broken":                   "violated: folder:1#parent@folder:2 folder:1#member@user:0 folder:2#parent@folder:2 folder:2#member@user:0",
		"folder: odd - member":                      "proved for data without cycles",
		"folder: everywhere":                        "proved for data without cycles",
		"doc: view & banned":                        "proved",
		"doc: guest - viewer":                       "proved",
		"doc: guest":                                "violated: doc:1#guest@user:0[expiration:9999-12-31T23:59:59Z]",
		"doc: first - second":                       "proved",
		"doc: first - (guest + public)":             "proved",
		"doc: liar":                                 "undecided: doc#liar depends on its own exclusion on the same object",
		"doc: folder.all(view) - folder->view":      "proved",
		"doc: place->edit - place.all(edit)":        "violated: doc:1#place@folder:2 doc:1#place@user:3 folder:2#editor@user:0",
		"doc: robot - robot->me":                    "proved",
		"doc: robot - robot->run":                   "violated: doc:1#robot@robot:0 robot:0#stopped@robot:*",
		"doc: robot & place.all(view)":              "proved",
		"robot: me & owner":                         "violated: robot:0#owner@robot:0",
		"robot: (run & owner) - owner->run":         "undecided: the evaluator does not confirm a possible counterexample for a subject of type robot",
		"folder: edit for folder#member":            "proved",
		"folder: edit for doc#guest":                "violated: folder:1#editor@team:2#member team:2#member@user:0",
		"doc: view for folder#parent":               "violated: doc:1#public@user:*",
		"doc: robot->me for robot#owner":            "proved",
		"doc: robot->me for robot#owner, doc#robot": "violated: doc:1#robot@robot:0",
		"doc: view for doc#nobody":                  `nobody can hold doc#nobody through the relations after "for" alone, so the proof would be empty`,
	} {
		result, err := newProofTester(nil, s, defaultSettings, nil).prove(parseInvariant(t, s, line))
		if got := describeResult(result, err); got != want {
			t.Errorf("%s:\n got %s\nwant %s", line, got, want)
		}
	}
}

func describeResult(r Result, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case r.Verdict == Undecided:
		return "undecided: " + r.Reason
	case r.Verdict == Violated:
		return "violated: " + strings.TrimSuffix(fmt.Sprint(r.Counterexample.Tuples)[1:], "]")
	}
	return r.Verdict.String()
}

// pigeons returns a schema in which doc#fit says that n+1 pigeons fit into n holes. Refuting that takes
// a solver exponentially many steps.
func pigeons(n int) string {
	var relations, conditions, clashes []string
	for p := range n + 1 {
		var holes []string
		for h := range n {
			holes = append(holes, fmt.Sprintf("p%d_h%d", p, h))
			relations = append(relations, fmt.Sprintf("relation p%d_h%d: user", p, h))
			for other := range p {
				clashes = append(clashes, fmt.Sprintf("(p%d_h%d & p%d_h%d)", p, h, other, h))
			}
		}
		conditions = append(conditions, "("+strings.Join(holes, " + ")+")")
	}
	return fmt.Sprintf("definition user {}\ndefinition doc {\n%s\npermission fit = (%s) - (%s)\n}",
		strings.Join(relations, "\n"), strings.Join(conditions, " & "), strings.Join(clashes, " + "))
}

func TestProve_EndsOnHardInput(t *testing.T) {
	var knot, chain strings.Builder
	for i := range 40 {
		fmt.Fprintf(&knot, "permission p%d = member + p%d + p%d + p%d\n", i, (i+1)%40, (i+2)%40, (i+3)%40)
	}
	for i := range 2 * maxDepth {
		fmt.Fprintf(&chain, "permission p%d = parent->p%d\n", i, i+1)
	}
	const head = "definition user {}\ndefinition doc {\nrelation member: user\nrelation parent: doc\npermission fit = p0\n"
	const tooManySteps = "undecided: the proof takes too many steps; try several simpler invariants"
	set := defaultSettings
	set.maxSteps /= 10
	for text, want := range map[string]string{
		pigeons(4):                 "proved",
		pigeons(14):                tooManySteps,
		head + knot.String() + "}": tooManySteps,
		head + chain.String() + "permission p200 = member }": "undecided: the proof needs a chain of more than 100 objects",
	} {
		s := parseSchema(t, text)
		pauses := 0
		pause := func() error {
			pauses++
			return nil
		}
		got := describeResult(set.prove(pause, s, parseInvariant(t, s, "doc: fit"), func(*Counterexample) (bool, error) { return false, nil }))
		if got != want || (want == tooManySteps && pauses < 50) {
			t.Errorf("got %q after %d pauses, want %q, and at least 50 pauses if the steps are used up", got, pauses, want)
		}
	}
}

func TestProve_StopsWhenThePauseFails(t *testing.T) {
	s := parseSchema(t, pigeons(14))
	stop := errors.New("stop")
	pauses := 0
	pause := func() error {
		pauses++
		if pauses >= 50 {
			return stop
		}
		return nil
	}
	_, err := Prove(pause, s, parseInvariant(t, s, "doc: fit"), func(*Counterexample) (bool, error) { return false, nil })
	if !errors.Is(err, stop) || pauses != 50 {
		t.Errorf("got %v after %d pauses, want %v after 50", err, pauses, stop)
	}
}

func TestProve_DecidesTheSampleSchemas(t *testing.T) {
	files, err := filepath.Glob("../testdata/good/*.zed")
	if err != nil || len(files) == 0 {
		t.Fatalf("got %d files and %v, want some files", len(files), err)
	}
	for _, name := range files {
		text := harness.ReadFile(t, name)
		source, _, _ := strings.Cut(text, "==== printed")
		s := parseSchema(t, source)
		for _, d := range s.Definitions {
			for i := range len(d.Relations) * len(d.Relations) {
				base, minus := d.Relations[i/len(d.Relations)], d.Relations[i%len(d.Relations)]
				invariant := &schema.Invariant{Type: d.Name, Expr: &schema.Exclusion{Base: &schema.Ref{Name: base.Name}, Subtract: &schema.Ref{Name: minus.Name}}}
				result, err := newProofTester(nil, s, defaultSettings, nil).prove(invariant)
				if err != nil || result.Verdict == Undecided {
					t.Errorf("%s: %s: got %s, want a verdict", name, describe(invariant), describeResult(result, err))
				}
			}
		}
	}
}

func TestSolver_AgreesWithTruthTables(t *testing.T) {
	const variables = 8
	r := rand.New(rand.NewPCG(1, 2))
	for round := range 300 {
		s := newSolver(&budget{pacer: pace.Unpaced(), left: maxSteps})
		var inputs []literal
		for range variables {
			inputs = append(inputs, s.newVariable())
		}
		// The first input is the highest bit of a row, so the solver must find the first row that is left.
		isTrueIn := func(row int, l literal) bool { return row>>(variables-l.variable())&1 != int(l&1) }
		var isRefuted [1 << variables]bool
		for want := 0; want < len(isRefuted); {
			c := clause{literal(2 + r.IntN(2*variables)), literal(2 + r.IntN(2*variables)), literal(2 + r.IntN(2*variables))}
			for row := range isRefuted {
				isRefuted[row] = isRefuted[row] || (!isTrueIn(row, c[0]) && !isTrueIn(row, c[1]) && !isTrueIn(row, c[2]))
			}
			for want < len(isRefuted) && isRefuted[want] {
				want++
			}
			s.add(c)
			got := len(isRefuted)
			if s.solve(inputs) {
				got = 0
				for _, l := range inputs {
					got *= 2
					if s.isTrue[l] {
						got++
					}
				}
			}
			if got != want {
				t.Fatalf("round %d: got row %d, want %d (%d is none)", round, got, want, len(isRefuted))
			}
		}
	}
}

func TestProve_AssumesSingleRelations(t *testing.T) {
	s := parseSchema(t, features)
	for line, want := range map[string]Verdict{
		"doc: (folder->view - folder.all(view))":                    Proved,
		"doc: (folder->member & folder->editor) - folder.all(edit)": Proved,
		"doc: place & place->member":                                Proved,
		"doc: folder->member & folder->editor":                      Violated,
		"folder: (parent->view - parent->member) & parent->broken":  Violated,
	} {
		invariant := parseInvariant(t, s, line)
		for _, single := range [][]schema.RelationName{nil, {{Type: "doc", Name: "folder"}, {Type: "doc", Name: "place"}, {Type: "folder", Name: "parent"}}} {
			invariant.Single = single
			got, err := newProofTester(nil, s, defaultSettings, nil).prove(invariant)
			if err != nil || (got.Verdict != want && single != nil) || (got.Verdict != Violated && single == nil) {
				t.Errorf("%s with single %v: got %v and %v, want %v with single relations and a violation without", line, single, got.Verdict, err, want)
			}
		}
	}
}
