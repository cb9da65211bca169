package goclient

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

func TestExplain_ReturnsReasonAndTree(t *testing.T) {
	c := open(t, client.Config{})
	token := touch(t, c, "doc:a#viewer@user:ann", "doc:a#viewer@user:kim[adult]")
	explain := func(question string, context map[string]any) client.Explanation {
		t.Helper()
		r := client.ExplainRequest{Check: ask(t, question)}
		r.Check.Consistency, r.Check.Context = client.AtLeast(token), context
		e, err := c.Explain(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	ann := explain("doc:a#view@user:ann", nil)
	if !ann.Allowed() || ann.Err != nil || ann.Why.GetOutcome() != pb.ExplainStep_OUTCOME_ALLOWED || !strings.HasPrefix(ann.Text, ann.Reason.GetText()) {
		t.Errorf("got %+v", ann)
	}
	if got := ann.Reason.GetAccess()[0].GetGrantedBy()[0].GetTuples()[0].GetTuple(); tuplepb.From(got) != parse(t, "doc:a#viewer@user:ann") {
		t.Errorf("the path is %v", got)
	}
	if eve := explain("doc:a#view@user:eve", nil); eve.Decision != client.Denied || len(eve.Reason.GetAccess()) != 0 {
		t.Errorf("got %+v", eve)
	}
	kim := explain("doc:a#view@user:kim", map[string]any{"age": "old"})
	if kim.Decision != client.NoDecision || kim.Err == nil || !strings.HasPrefix(kim.Reason.GetText(), "error: ") {
		t.Errorf("got %+v", kim)
	}
	r := client.ExplainRequest{Check: ask(t, "doc:a#view@user:ann"), Remedies: true}
	r.Check.Consistency = client.AtLeast(token)
	with, err := c.Explain(t.Context(), r)
	if err != nil || len(with.Remedies) != 1 || with.IsTruncated {
		t.Fatalf("got %+v, %v", with.Remedies, err)
	}
	if m := with.Remedies[0]; len(m.GetAdd()) != 0 || tuplepb.From(m.GetDelete()[0]) != parse(t, "doc:a#viewer@user:ann") {
		t.Errorf("the remedy is %v", m)
	}
	r = client.ExplainRequest{Check: ask(t, "doc:a#view@user:ann"), Audit: true}
	r.Check.Consistency = client.AtLeast(token)
	audited, err := c.Explain(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	if w := audited.Reason.GetAccess()[0].GetGrantedBy()[0].GetTuples()[0].GetWritten(); w.GetCaller() != "anonymous" ||
		w.GetRevision() == 0 || audited.AuditSince.IsZero() || audited.AuditSince.After(w.GetTime().AsTime()) {
		t.Errorf("written %v, searched since %v", w, audited.AuditSince)
	}
	if _, err := c.Explain(t.Context(), client.ExplainRequest{Check: ask(t, "dok:a#view@user:ann")}); reasonOf(err) != "UNKNOWN_TYPE" {
		t.Errorf("an unknown type: %v", err)
	}
}
