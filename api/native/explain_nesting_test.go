package native

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// nesting returns the depth to which messages are nested in m.
func nesting(m protoreflect.Message) int {
	limit := 0
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range v.List().Len() {
				limit = max(limit, nesting(v.List().Get(i).Message()))
			}
		default:
			limit = max(limit, nesting(v.Message()))
		}
		return true
	})
	return 1 + limit
}

// Responses must not nest more than 100 levels, which is the limit of the protobuf libraries in
// languages other than Go.
func TestTrees_StayWithinTheNestingLimit(t *testing.T) {
	const groups = 450
	tuples := []string{"doc:a#viewer@group:0#member", fmt.Sprintf("group:%d#member@user:ann", groups)}
	for i := range groups {
		tuples = append(tuples, fmt.Sprintf("group:%d#member@group:%d#member", i, i+1))
	}
	f := openWith(t, tuples...)
	tree, err := f.permissions.Expand(deadline(t), &pembav1.ExpandRequest{Object: &pembav1.Object{Type: "doc", Id: "a"}, Permission: "view", Depth: -1})
	if err != nil {
		t.Fatal(err)
	}
	why, err := f.permissions.Explain(deadline(t), &pembav1.ExplainRequest{Check: checkRequest(t, fmt.Sprintf("group:%d#member@user:ann", groups-49))})
	if err != nil {
		t.Fatal(err)
	}
	cut := tree.GetTree()
	for len(cut.GetChildren()) > 0 {
		cut = cut.GetChildren()[0]
	}
	if cut.GetKind() != pembav1.ExpandNode_KIND_OMITTED || cut.GetText() == "" {
		t.Errorf("the tree ends with %v, want KIND_OMITTED with a text", cut)
	}
	skipped := why.GetTrace()
	for len(skipped.GetChildren()) > 0 {
		skipped = skipped.GetChildren()[0]
	}
	if skipped.GetKind() != pembav1.ExplainStep_KIND_SKIPPED || skipped.GetMessage() == "" {
		t.Errorf("the explanation ends with %v, want KIND_SKIPPED with a note", skipped)
	}
	for name, m := range map[string]proto.Message{"expand": tree, "explain": why} {
		if n := nesting(m.ProtoReflect()); n < 90 || n > 100 {
			t.Errorf("%s: got %d levels, want 90 to 100", name, n)
		}
		if raw, err := proto.Marshal(m); err != nil {
			t.Error(err)
		} else if err := (proto.UnmarshalOptions{RecursionLimit: 100}).Unmarshal(raw, m); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestExplain_ReportsMissingContextAndCaveatErrors(t *testing.T) {
	f := openWith(t, `doc:b#viewer@user:eve[adult:{"minimum":18}]`)
	use := func(context string) *pembav1.ExplainStep_CaveatEvaluation {
		t.Helper()
		check := checkRequest(t, "doc:b#view@user:eve")
		check.ContextJson = context
		reply, err := f.permissions.Explain(deadline(t), &pembav1.ExplainRequest{Check: check})
		if err != nil {
			t.Fatal(err)
		}
		steps := []*pembav1.ExplainStep{reply.GetTrace()}
		for i := 0; i < len(steps); i++ {
			if steps[i].GetCaveat() != nil {
				return steps[i].GetCaveat()
			}
			steps = append(steps, steps[i].GetChildren()...)
		}
		t.Fatal("no caveat")
		return nil
	}
	if c := use(""); !cmp.Equal(c.GetMissingContext(), []string{"age"}) || c.GetErrorMessage() != "" {
		t.Errorf("without context: got %v, want age as the missing context", c)
	}
	if c := use(`{"age":"old"}`); c.GetErrorMessage() == "" || len(c.GetMissingContext()) > 0 {
		t.Errorf("with a wrong one: got %v, want an error", c)
	}
}
