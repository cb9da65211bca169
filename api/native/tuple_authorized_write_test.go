package native

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

func allowedCheck(t testing.TB, query, context string, contextual ...string) *pembav1.Precondition_Allowed {
	r := checkRequest(t, query)
	check := &pembav1.Precondition_Allowed{Object: r.GetObject(), Permission: r.GetPermission(), Subject: r.GetSubject(), ContextJson: context}
	for _, text := range contextual {
		check.ContextualTuples = append(check.ContextualTuples, parse(t, text))
	}
	return check
}

// createIfAllowed creates doc:a#viewer@user:guest with the checks as its preconditions.
func (f *fixture) createIfAllowed(t testing.TB, checks ...*pembav1.Precondition_Allowed) error {
	r := &pembav1.WriteRequest{Updates: updates(t, pembav1.Update_OPERATION_CREATE, "doc:a#viewer@user:guest")}
	for _, c := range checks {
		r.Preconditions = append(r.Preconditions, &pembav1.Precondition{Condition: &pembav1.Precondition_Allowed_{Allowed: c}})
	}
	return second(f.tuples.Write(deadline(t), r))
}

func TestAuthorizedWrite_ErrorsIdentifyTheCheck(t *testing.T) {
	// The tuple exists already, but a caller who is not allowed must not learn that.
	f := openWith(t, "doc:a#owner@user:ann", `doc:a#viewer@user:bo[adult:{"minimum":18}]`, "doc:a#viewer@user:guest")
	with := func(c *pembav1.Precondition_Allowed) func(*testing.T) error {
		return func(t *testing.T) error { return f.createIfAllowed(t, allowedCheck(t, "doc:a#edit@user:ann", ""), c) }
	}
	const query, field = "doc:a#view@user:bo", "preconditions[1].allowed."
	notAllowed := failure{Code: codes.FailedPrecondition, Reason: "NOT_ALLOWED", Field: "preconditions[1]"}
	requireRejections(t, []rejection{
		{"denied", with(allowedCheck(t, query, `{"age":17}`)), notAllowed},
		{"conditional", with(allowedCheck(t, query, "")), notAllowed},
		{"contextual ban", with(allowedCheck(t, query, `{"age":18}`, "doc:a#banned@user:bo")), notAllowed},
		{"wrong context", with(allowedCheck(t, query, `{"age":"old"}`)), rejected("INVALID_CONTEXT", field+"context_json")},
		{"malformed context", with(allowedCheck(t, query, "{")), rejected("INVALID_FIELD", field+"context_json")},
		{"wildcard", with(allowedCheck(t, "doc:a#view@user:*", "")), rejected("INVALID_FIELD", field+"subject.id")},
		{"empty", with(&pembav1.Precondition_Allowed{}), rejected("MISSING_FIELD", field+"object")},
	})
}

func TestAuthorizedWrite_IsAuditedWithoutContext(t *testing.T) {
	f := openWith(t, "doc:a#owner@user:ann")
	check := allowedCheck(t, "doc:a#view@user:bo", `{"age":18,"note":"secret"}`, `doc:a#viewer@user:bo[adult:{"minimum":18}]`)
	harness.NoError(t, f.createIfAllowed(t, check))

	request := &pembav1.ReadAuditTrailRequest{Object: &pembav1.Object{Type: "user", Id: "guest"}, NewestFirst: true, Limit: 1}
	stream := harness.Must(pembav1.NewAuditServiceClient(f.conn).ReadAuditTrail(deadline(t), request))
	record := harness.Must(stream.Recv()).GetRecords()[0]
	want := &pembav1.AuditCheck{Object: check.GetObject(), Permission: "view", Subject: check.GetSubject()}
	if got := record.GetChecks(); len(got) != 1 || !proto.Equal(got[0], want) || strings.Contains(record.String(), "secret") {
		t.Errorf("got the record %v, want the check %v and no context", record, want)
	}
}
