package replica

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

func TestDecisionLog_HasExactlyTheLocalDecisions(t *testing.T) {
	w := newWorld(t, "document:a#viewer@user:ann")
	var out strings.Builder
	r, err := Open(t.Context(), w.Client, Config{DecisionLog: &out})
	if err == nil {
		err = r.Wait(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	doc, ann, bob := tuple.Object{Type: "document", ID: "a"}, tuple.Subject{Type: "user", ID: "ann"}, tuple.Subject{Type: "user", ID: "bob"}
	view, unknown := client.Check{Object: doc, Permission: "view", Subject: bob}, client.Check{Object: doc, Permission: "unknown", Subject: bob}
	_, _ = r.Check(t.Context(), client.Check{Object: doc, Permission: "view", Subject: ann})
	_, _ = r.BatchCheck(t.Context(), []client.Check{view})
	_ = firstError(r.ListObjects(t.Context(), client.ObjectQuery{Type: "document", Permission: "view", Subject: ann}))
	// These requests fall back to the cluster.
	_, _ = r.Check(t.Context(), client.Check{Object: doc, Permission: "unknown", Subject: ann})
	_, _ = r.BatchCheck(t.Context(), []client.Check{view, unknown})
	_, _ = r.Decide(t.Context(), client.Check{Object: doc, Permission: "view", Subject: ann, Consistency: client.Latest()})
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	var got []string
	for l, err := range decisionlog.Read(strings.NewReader(out.String()), "log", func(w string) { t.Error(w) }) {
		got = append(got, fmt.Sprintf("%s %s %s %s %v", l.Caller, l.Tenant, l.Object, l.Decision, err))
	}
	want := []string{"replica default document:a allowed <nil>", "replica default document:a denied <nil>", "replica default document:  <nil>"}
	if s := r.Status(); !slices.Equal(got, want) || s.Local != 3 || s.DroppedLines != 0 {
		t.Errorf("%+v\n%s", s, &out)
	}
}
