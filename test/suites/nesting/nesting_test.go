// The race detector makes stack frames larger.
//go:build !race

package nesting

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/codec"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/openfga"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

func TestMain(m *testing.M) {
	// A server's stack limit is 1 GB. With a much lower limit, an unbounded recursion crashes these tests on
	// inputs far smaller than it would take to crash a node.
	debug.SetMaxStack(32 << 20)
	m.Run()
}

// chain concatenates n strings, each produced by formatting a pair of consecutive numbers with format.
func chain(n int, format string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format+"\n", i, i+1)
	}
	return b.String()
}

func nest(n int, opening, inner, closing string) string {
	return strings.Repeat(opening, n) + inner + strings.Repeat(closing, n)
}

// A deepCase holds permissions and tuples that give ann the permission p0 on doc:0 through a very long path.
type deepCase struct{ permissions, tuples string }

func deepCases() map[string]deepCase {
	bans := strings.Repeat("-b", 99)
	parents := func(n int) string {
		return chain(n, "doc:%d#parent@doc:%d") + fmt.Sprintf("doc:%d#a@user:ann", n)
	}
	cases := map[string]deepCase{
		"nested operators on each of many objects": {"permission p0 = " + nest(10, "(", "a+parent->p0", bans+")+a"), parents(450)},
	}
	if !testing.Short() {
		cases["nested operators in each of many permissions"] = deepCase{chain(2000, "permission p%d=p%d"+bans) + "permission p2000=a", parents(0)}
		cases["a chain of permissions"] = deepCase{chain(36_000, "permission p%d=p%d-b") + "permission p36000=a", parents(0)}
		cases["a chain of objects"] = deepCase{"permission p0 = (a + parent->p0) - b", parents(50_000)}
	}
	return cases
}

func (c deepCase) schema(top string) string {
	return "definition user {}\ndefinition doc {\nrelation a: user\nrelation b: user\nrelation parent: doc\npermission top = " + top + "\n" + c.permissions + "\n}"
}

func TestDeepGraphs_FitTheStack(t *testing.T) {
	for name, c := range deepCases() {
		t.Run(name, func(t *testing.T) {
			ctx, w := t.Context(), oracletest.NewWorld(t, 1, random.Kinds{})
			for batch := range slices.Chunk(strings.Fields(c.tuples), 10_000) {
				w.TouchAll(harness.Tuples(t, batch...))
			}

			// The search for paths does not recurse, and would take most of the time.
			thresholds := threshold.Default()
			thresholds.MaxPathWork = 50_000
			if strings.Contains(c.permissions, "((") {
				// Each step prints its whole expression.
				thresholds.MaxSteps = 10
			}
			g := harness.Must(graph.CompileWithThresholds(harness.Must(schema.Parse(c.schema("p0"))), w.Store.Symbols(), thresholds))
			v := oracletest.ViewOf(t, w.Store, 0)

			q := &graph.Query{
				Object: tuple.Object{Type: "doc", ID: "0"}, Permission: "top", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}},
				Limits: graph.Limits{Depth: graph.MaxDepth, Reads: 100_000},
			}
			accept := func(_ any, err error) {
				t.Helper()
				if err != nil && !errors.As(err, new(*graph.LimitError)) {
					t.Errorf("got %v, want a result or an exceeded limit", err)
				}
			}

			result, err := g.Check(ctx, v, q)
			accept(result, err)
			if err == nil && result.Decision != graph.Allowed {
				t.Errorf("got %v, want allowed or an exceeded limit", result.Decision)
			}
			accept(g.DependsOnTypes("doc", "top"))
			accept(reason.Explain(ctx, g, v, q))

			stop := func(graph.Listed) bool { return false }
			objects := &graph.ObjectsQuery{Type: "doc", Permission: "top", Subjects: q.Subjects, Limits: q.Limits}
			accept(g.ListObjects(ctx, v, objects, stop))
			accept(g.ListSubjects(ctx, v, &graph.SubjectsQuery{Object: q.Object, Permission: "top", Type: "user", Limits: q.Limits}, stop))
			filter, _, err := g.RowFilter(ctx, v, objects, graph.FilterOptions{Columns: []string{"parent@doc"}, Limit: 1})
			if !errors.As(err, new(*graph.FilterSizeError)) {
				accept(filter, err)
			}
			tree, _, err := g.Expand(ctx, v, &graph.ExpandQuery{Object: q.Object, Permission: "top", Depth: -1, MaxNodes: 200})
			accept(tree, err)

			next := oracletest.CompileText(t, c.schema("b"), w.Store.Symbols().NewHandle())
			changes := harness.Must(schema.Diff(ctx.Err, g.Schema(), next.Schema()))
			accept(impact.Compare(ctx, v, &impact.Query{Old: g, New: next, Changes: changes, Reads: 100, Examples: 1}))
		})
	}
}

// The playground validates such files inside a node.
func TestDeepValidationFiles_FitTheStack(t *testing.T) {
	for name, c := range deepCases() {
		text := fmt.Sprintf("schema: %q\nrelationships: %q\nvalidation:\n  doc:0#top: []\nnever:\n  - doc: top & b\n", c.schema("p0"), c.tuples)
		f, err := validationfile.ParseText([]byte(text))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if r, err := f.Validate(t.Context()); err != nil || !r.IsSchemaValid || len(r.Errors) == 0 || len(r.Proofs) != 1 {
			t.Errorf("%s: got %.500s, %v, want a valid schema, the result of one proof, and an error about the subjects", name, fmt.Sprint(r), err)
		}
	}
}

func errorOf(_ any, err error) error { return err }

// Most of these parsers belong to libraries, whose limits could change with an upgrade.
func TestParsers_RejectDeepNesting(t *testing.T) {
	const n = 400_000
	validate := func(text string) error {
		s, err := schema.Parse(text)
		if err != nil {
			return err
		}
		return errorOf(schema.Validate(s))
	}
	decode := func(data []byte, into any) error {
		return codec.Codec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(data)}, into)
	}
	object := []byte(`{"x":` + nest(n, "[", "", "]") + "}")
	for name, err := range map[string]error{
		"parentheses":           validate("definition d { permission p = " + nest(n, "(", "nil", ")") + " }"),
		"exclusions":            validate("definition d { relation a: d; permission p = a" + strings.Repeat("-a", n) + " }"),
		"arrows":                validate("use chained_arrows\ndefinition d { relation a: d; permission p = a" + strings.Repeat("->a", n/2) + " }"),
		"partials":              validate("use partial\n" + chain(30_000, "partial p%d { ...p%d }") + "partial p30000 {}"),
		"parameter types":       validate("caveat c(a " + nest(n/4, "list<", "int", ">") + ") { a == a }"),
		"CEL parentheses":       validate("caveat c(a bool) { " + nest(8000, "(", "a", ")") + " }"),
		"CEL operators":         validate("caveat c(a int) { a == a" + strings.Repeat("+a", 8000) + " }"),
		"CEL conditionals":      validate("caveat c(a bool) { " + strings.Repeat("a?a:", 4000) + "a }"),
		"caveat context":        errorOf(tuple.DecodeContext(object)),
		"YAML flow style":       errorOf(validationfile.ParseText(object)),
		"YAML block style":      errorOf(validationfile.ParseText(bytes.Repeat([]byte("- "), n))),
		"YAML alias of itself":  errorOf(validationfile.ParseText([]byte("assertions: &a [*a]"))),
		"JSON":                  protojson.Unmarshal(object, &structpb.Struct{}),
		"JSON of unknown field": protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(object, &pb.CheckRequest{}),
		"protobuf groups":       decode(bytes.Repeat(protowire.AppendTag(nil, 15, protowire.StartGroupType), n), &pb.CheckRequest{}),
		"protobuf messages":     decode(nestedLists(n/8), &structpb.ListValue{}),
		"OpenFGA references":    convertModel(`"r%d": {"computedUserset": {"relation": "r%d"}},`),
		"OpenFGA arrows":        convertModel(`"r%d": {"tupleToUserset": {"tupleset": {"relation": "r11000"}, "computedUserset": {"relation": "r%d"}}},`),
	} {
		if err == nil {
			t.Errorf("%s: got no error, want one", name)
		}
	}

	// The JSON parser for ID tokens has no depth limit, so the size of a token must bound it.
	encode := func(text string) string { return base64.RawURLEncoding.EncodeToString([]byte(text)) }
	for _, depth := range []int{oidc.MaxToken*3/8 - 100, n} {
		token := encode(`{"alg":"RS256"}`) + "." + encode(`{"iss":"x","aud":`+nest(depth, "[", "", "]")+"}") + ".AAAA"
		if issuer := oidc.UnverifiedIssuer(token); issuer != "" {
			t.Errorf("an ID token with %d levels: got the issuer %q, want none", depth, issuer)
		}
	}
}

// nestedLists returns an encoded structpb.ListValue that contains n levels of lists. It is built from its end.
func nestedLists(n int) (data []byte) {
	const listValueField, valuesField = 6, 1
	for _, field := range slices.Repeat([]protowire.Number{listValueField, valuesField}, n) {
		header := protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.BytesType), uint64(len(data)))
		slices.Reverse(header)
		data = append(data, header...)
	}
	slices.Reverse(data)
	return data
}

// convertModel converts an OpenFGA model in which each of 11,000 relations leads to the next in the given way.
func convertModel(link string) error {
	text := `{"schema_version": "1.1", "type_definitions": [{"type": "doc", "relations": {` + chain(11_000, link) + `"r11000": {"this": {}}},
		"metadata": {"relations": {"r11000": {"directly_related_user_types": [{"type": "doc"}]}}}}]}`
	model := &openfgav1.AuthorizationModel{}
	if err := protojson.Unmarshal([]byte(text), model); err != nil {
		panic(err)
	}
	return errorOf(openfga.Text(model))
}
