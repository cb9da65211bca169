package bench

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/testing/iamload"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// iamPlan returns the population for the IAM benchmarks. The default is a million
// resources and a million bindings. PEMBA_BENCH_IAM overrides fields in JSON:
// {"Seed":2,"Resources":100000,"Bindings":300000}.
func iamPlan(b *testing.B) (p iamload.Plan) {
	b.Helper()
	if text := os.Getenv("PEMBA_BENCH_IAM"); text != "" {
		if err := json.Unmarshal([]byte(text), &p); err != nil {
			b.Fatalf("PEMBA_BENCH_IAM: %v", err)
		}
	}
	return p
}

// BenchmarkIAMLayer asks the questions that the IAM asks. Each is whether a caller, or one of the
// caller's system groups, has a permission of the catalogue on a random resource. Half of the
// questions are about an existing binding.
func BenchmarkIAMLayer(b *testing.B) {
	load := iamload.New(iamPlan(b))
	w := iamLayerWorld(b, load)
	questions := iamQuestions(load, ringSize)
	w.benchmark(b, questions)
	// This variant leaves out the system groups.
	b.Run("Caller", func(b *testing.B) {
		alone := make([]graph.Question, len(questions))
		for i, q := range questions {
			q.Subjects = q.Subjects[:1]
			alone[i] = q
		}
		w.benchmark(b, alone)
	})
}

func iamQuestions(load *iamload.Load, n int) []graph.Question {
	questions := make([]graph.Question, n)
	for i := range questions {
		q := load.Question(i)
		questions[i] = graph.Question{Object: q.Object, Permission: q.Permission, Subjects: q.Subjects, Now: 1}
	}
	return questions
}

// BenchmarkIAMLayerInstructions runs twice with different numbers of operations
// under a tool that counts instructions. The difference gives the cost of a
// question.
func BenchmarkIAMLayerInstructions(b *testing.B) {
	load := iamload.New(iamPlan(b))
	w := iamLayerWorld(b, load)
	questions, view := iamQuestions(load, 1<<12), w.view(b)
	b.Run("Caller", func(b *testing.B) {
		for i := range b.N {
			q := questions[i%len(questions)]
			q.Subjects = q.Subjects[:1]
			if _, err := w.graph.Check(b.Context(), view, &q); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("Strings", func(b *testing.B) {
		for i := range b.N {
			if _, err := w.graph.Check(b.Context(), view, &questions[i%len(questions)]); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("Walk", func(b *testing.B) {
		resolved := w.resolve(b, view, questions)
		for i := range b.N {
			if _, err := w.graph.CheckResolved(b.Context(), view, &resolved[i%len(resolved)]); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkIAMSchema parses, validates and compiles the catalogue's schema, as every
// node does after a change of the catalogue.
func BenchmarkIAMSchema(b *testing.B) {
	text := iamload.New(iamload.Plan{}).Schema()
	syms := store.New(store.Options{}).Symbols()
	b.ReportAllocs()
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		compileIAM(b, text, syms)
	}
}

func compileIAM(b *testing.B, text string, syms *store.Symbols) *graph.Graph {
	s, err := schema.ParseLimit(text, 16<<20)
	if err != nil {
		b.Fatal(err)
	}
	if _, err := schema.Validate(s); err != nil {
		b.Fatal(err)
	}
	g, err := graph.Compile(s, syms)
	if err != nil {
		b.Fatal(err)
	}
	return g
}

func iamLayerWorld(b *testing.B, load *iamload.Load) *world {
	b.Helper()
	w := &world{store: store.New(store.Options{})}
	w.graph = compileIAM(b, load.Schema(), w.store.Symbols())
	w.apply(b, store.Command{Kind: store.KindInit, Tenant: "default", ClusterID: "a"})
	var updates []store.Update
	keys := map[tuple.Key]bool{}
	for t := range load.Tuples() {
		if key := t.Key(); !keys[key] { // a command can contain each tuple once
			keys[key] = true
			updates = append(updates, store.Update{Op: store.OpTouch, Tuple: t})
		}
		if len(updates) == 1000 {
			w.write(b, updates)
			updates = updates[:0]
			clear(keys)
		}
	}
	w.write(b, updates)
	return w
}
