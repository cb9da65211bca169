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
	explain := func(query string, context map[string]any) client.Explanation {
		t.Helper()
		r := checkOf(t, query)
		r.Consistency, r.Context = client.AtLeast(token), context
		e, err := c.Explain(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		return e
	}

	ann := explain("doc:a#view@user:ann", nil)
	if !ann.Allowed() || ann.Err != nil || ann.Details.GetTrace().GetOutcome() != pb.ExplainStep_OUTCOME_ALLOWED ||
		ann.Summary == "" || !strings.HasPrefix(ann.Text, ann.Summary) {
		t.Errorf("got %+v", ann)
	}
	if got := ann.Details.GetSummary().GetAccess()[0].GetGrantedBy()[0].GetTuples()[0].GetTuple(); tuplepb.From(got) != parse(t, "doc:a#viewer@user:ann") {
		t.Errorf("the path is %v", got)
	}

	if eve := explain("doc:a#view@user:eve", nil); eve.Decision != client.Denied || len(eve.Details.GetSummary().GetAccess()) != 0 {
		t.Errorf("got %+v", eve)
	}
	kim := explain("doc:a#view@user:kim", map[string]any{"age": "old"})
	if kim.Decision != client.NoDecision || kim.Err == nil || !strings.HasPrefix(kim.Summary, "error: ") {
		t.Errorf("got %+v", kim)
	}

	r := checkOf(t, "doc:a#view@user:ann")
	r.Consistency = client.AtLeast(token)
	with, err := c.Explain(t.Context(), r, client.ExplainRemedies)
	if err != nil || len(with.Details.GetRemedies()) != 1 || !with.Details.GetRemediesComplete() {
		t.Fatalf("got %+v, %v", with.Details.GetRemedies(), err)
	}
	if m := with.Details.GetRemedies()[0]; len(m.GetAdditions()) != 0 || tuplepb.From(m.GetDeletions()[0]) != parse(t, "doc:a#viewer@user:ann") {
		t.Errorf("the remedy is %v", m)
	}

	audited, err := c.Explain(t.Context(), r, client.ExplainOrigins)
	if err != nil {
		t.Fatal(err)
	}
	since := audited.Details.GetAuditStartTime()
	if w := audited.Details.GetSummary().GetAccess()[0].GetGrantedBy()[0].GetTuples()[0].GetOrigin(); w.GetAuthor() != "anonymous" ||
		w.GetRevision() == 0 || since == nil || since.AsTime().After(w.GetWriteTime().AsTime()) {
		t.Errorf("written %v, searched since %v", w, since)
	}

	if _, err := c.Explain(t.Context(), checkOf(t, "dok:a#view@user:ann")); client.ReasonOf(err) != "TYPE_NOT_FOUND" {
		t.Errorf("an unknown type: %v", err)
	}
}
