package native

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

func TestTrees_OmitLargeContexts(t *testing.T) {
	f := open(t)
	_, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: `definition user {}
		caveat noted(note string) { note != "" }
		definition group { relation member: user | group#member with noted }`})
	if err != nil {
		t.Fatal(err)
	}
	const groups = 45
	tuples := []string{fmt.Sprintf("group:%d#member@user:ann", groups)}
	for i := range groups {
		tuples = append(tuples, fmt.Sprintf(`group:%d#member@group:%d#member[noted:{"note":%q}]`, i, i+1, strings.Repeat("x", 65_000)))
	}
	f.touch(t, tuples[:groups/2]...)
	f.touch(t, tuples[groups/2:]...)
	tree, err := f.permissions.Expand(deadline(t), &pembav1.ExpandRequest{Object: &pembav1.Object{Type: "group", Id: "0"}, Permission: "member", Depth: -1})
	if err != nil {
		t.Fatal(err)
	}
	why, err := f.permissions.Explain(deadline(t), &pembav1.ExplainRequest{Check: checkRequest(t, "group:0#member@user:ann"), IncludeSufficientTuples: true})
	if err != nil || why.GetResult().GetDecision() != pembav1.Decision_DECISION_ALLOWED || why.GetSufficientTuples() != nil {
		t.Fatalf("got %v, %d sufficient tuples, %v, want allowed without sufficient tuples", why.GetResult(), len(why.GetSufficientTuples().GetTuples()), err)
	}
	for name, m := range map[string]interface {
		proto.Message
		GetText() string
	}{"expand": tree, "explain": why} {
		if size := proto.Size(m); size > 4<<20 || !strings.Contains(m.GetText(), tuple.OmittedContext) {
			t.Errorf("%s has %d bytes, or omits nothing", name, size)
		}
	}
}
