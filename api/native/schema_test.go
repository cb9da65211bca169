package native

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/testnode"
)

func TestSchema_ReadsBackAsWritten(t *testing.T) {
	f := openWith(t)
	got, err := f.schemas.ReadSchema(deadline(t), &pembav1.ReadSchemaRequest{Consistency: latest()})
	if err != nil || got.GetSchema() != testSchema || got.GetConsistencyToken() == "" {
		t.Errorf("got %v, %v, want the test schema and a token", got, err)
	}
}

func TestSchema_DescribesItsTypes(t *testing.T) {
	f := open(t)
	if _, err := f.schemas.DescribeSchema(deadline(t), &pembav1.DescribeSchemaRequest{}); failureOf(err).Reason != "SCHEMA_NOT_FOUND" {
		t.Errorf("without a schema: got %v, want SCHEMA_NOT_FOUND", err)
	}
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: "definition user {}\n" +
		"definition doc {\n  relation viewer: user | user:* | doc#view\n  permission view = viewer\n}"}); err != nil {
		t.Fatal(err)
	}
	got, err := f.schemas.DescribeSchema(deadline(t), &pembav1.DescribeSchemaRequest{Consistency: latest()})
	if err != nil {
		t.Fatal(err)
	}
	want := []*pembav1.ObjectType{{Name: "user"}, {Name: "doc", Relations: []*pembav1.ObjectType_Relation{
		{Name: "viewer", AllowedSubjects: []string{"user", "user:*", "doc#view"}}, {Name: "view", Permission: true},
	}}}
	if diff := cmp.Diff(want, got.GetTypes(), protocmp.Transform(),
		protocmp.IgnoreFields(&pembav1.ObjectType_Relation{}, "subject_kinds", "expression")); diff != "" || got.GetConsistencyToken() == "" {
		t.Errorf("token %q (-want +got):\n%s", got.GetConsistencyToken(), diff)
	}
}

func TestSchema_UnchangedSinceGuardsTheReplacement(t *testing.T) {
	f := openWith(t)
	read, err := f.schemas.ReadSchema(deadline(t), &pembav1.ReadSchemaRequest{Consistency: latest()})
	if err != nil {
		t.Fatal(err)
	}
	replace := &pembav1.WriteSchemaRequest{Schema: testSchema + "\ndefinition folder {}\n", IfUnchangedSince: read.GetConsistencyToken()}
	if _, err := f.schemas.WriteSchema(deadline(t), replace); err != nil {
		t.Errorf("unchanged: %v", err)
	}
	replace.Schema += "\ndefinition other {}\n"
	if _, err := f.schemas.WriteSchema(deadline(t), replace); failureOf(err).Code != codes.FailedPrecondition {
		t.Errorf("changed meanwhile: got %v, want FailedPrecondition", err)
	}
}

func TestSchema_NegativeRecursionIsAWarning(t *testing.T) {
	f := open(t)
	reply, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: `definition user {}
definition folder {
  relation parent: folder
  relation viewer: user
  permission view = viewer - parent->view
}
`})
	if err != nil || len(reply.GetWarnings()) == 0 || reply.GetWarnings()[0].GetLine() == 0 {
		t.Errorf("got %v, %v, want a warning with a line number", reply, err)
	}
}

func TestStatus_DescribesTheNode(t *testing.T) {
	testnode.RequireRaft(t, "expects a leader")
	f := openWith(t)
	got, err := f.cluster.GetStatus(deadline(t), &pembav1.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if got.GetState() != pembav1.NodeState_NODE_STATE_LEADER || !got.GetReady() || got.GetLeaderId() != got.GetNodeId() ||
		got.GetClusterId() == "" || got.GetAppliedRevision() == 0 || got.GetVersion() != "test" || len(got.GetMembers()) != 1 {
		t.Errorf("got %v, want the status of a running single-node cluster", got)
	}
}

func TestDiffSchema_HasImpactOnRequest(t *testing.T) {
	f := openWith(t, "doc:a#viewer@user:ann")
	r := &pembav1.DiffSchemaRequest{Schema: "definition user {}\ndefinition doc {\n relation viewer: user\n}", Consistency: latest()}
	got, err := f.schemas.DiffSchema(deadline(t), r)
	if err != nil || got.GetImpact() != nil {
		t.Errorf("without impact: got %v, %v, want none", got.GetImpact(), err)
	}
	r.IncludeImpact, r.ImpactTimeout = true, durationpb.New(maxImpactTime)
	got, err = f.schemas.DiffSchema(deadline(t), r)
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(got.GetImpact().GetImpacts(), func(p *pembav1.PermissionImpact) bool { return p.GetPermission() == "view" })
	if i < 0 {
		t.Fatalf("no impact on view: %v", got.GetImpact())
	}
	want := &pembav1.PermissionImpact{Type: "doc", Permission: "view", Complete: true, SubjectCount: 1,
		Text: "user:ann could no longer view doc:a", LostCount: 1, LostSamples: []*pembav1.AccessChange{{
			Object: &pembav1.Object{Type: "doc", Id: "a"}, Subject: &pembav1.Subject{Type: "user", Id: "ann"}, Before: allowed, After: denied}}}
	if diff := cmp.Diff(want, got.GetImpact().GetImpacts()[i], protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
	for _, d := range []time.Duration{-time.Second, 0, 31 * time.Second} {
		r.ImpactTimeout = durationpb.New(d)
		if _, err := f.schemas.DiffSchema(deadline(t), r); failureOf(err).Code != codes.InvalidArgument {
			t.Errorf("%v: got %v, want InvalidArgument", d, err)
		}
	}
}
