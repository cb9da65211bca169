package trial

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// decodeObject decodes the JSON object that begins at the first "{" in a log line. It ignores surrounding
// text, such as a timestamp, a log level or a container runtime's prefix.
func decodeObject(text []byte, into any) error {
	start := bytes.IndexByte(text, '{')
	if start < 0 {
		return errors.New("the line has no JSON object")
	}
	return json.NewDecoder(bytes.NewReader(text[start:])).Decode(into)
}

// parseOpenFGALine returns the queries in a line of OpenFGA's log. It handles both the text and the JSON
// format, whose lines end with the same JSON object.
func parseOpenFGALine(line []byte) (queries []Query, err error) {
	var entry struct {
		Method    string          `json:"grpc_method"`
		Code      int32           `json:"grpc_code"`
		UserAgent string          `json:"user_agent"`
		Request   json.RawMessage `json:"raw_request"`
	}
	if err := decodeObject(line, &entry); err != nil {
		return nil, err
	}

	decode := func(into proto.Message) error {
		return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(entry.Request, into)
	}
	switch entry.Method {
	case "Check":
		r := &fga.CheckRequest{}
		err = decode(r)
		queries = append(queries, openFGACheck(r, r))
	case "BatchCheck":
		r := &fga.BatchCheckRequest{}
		err = decode(r)
		for _, item := range r.GetChecks() {
			queries = append(queries, openFGACheck(r, item))
		}
	case "ListObjects", "StreamedListObjects":
		// Both methods' requests have the same fields, so one type can decode either.
		r := &fga.ListObjectsRequest{}
		err = decode(r)
		q := openFGAQuery(bench.ListObjects, r, r.GetContext(), r.GetContextualTuples().GetTupleKeys())
		q.Object.Type = r.GetType()
		q.Permission = r.GetRelation()
		q.Subject = splitSubject(r.GetUser())
		q.IsStreamed = entry.Method != "ListObjects"
		queries = append(queries, q)
	case "ListUsers":
		r := &fga.ListUsersRequest{}
		err = decode(r)
		for _, filter := range r.GetUserFilters() {
			q := openFGAQuery(bench.ListSubjects, r, r.GetContext(), r.GetContextualTuples())
			q.Object = tuple.Object{Type: r.GetObject().GetType(), ID: r.GetObject().GetId()}
			q.Permission = r.GetRelation()
			q.Subject = tuple.Subject{Type: filter.GetType(), Relation: filter.GetRelation()}
			queries = append(queries, q)
		}
	case "":
		err = skipUnreadable
	default:
		err = skipOtherMethod
	}

	switch {
	case err != nil:
		return nil, err
	case strings.HasPrefix(entry.UserAgent, UserAgent):
		return nil, skip("requests of an earlier trial")
	case entry.Code == int32(fga.ErrorCode_validation_error) && (len(queries) == 0 || queries[0].Tenant == ""):
		// Skip a rejected request only if it is too incomplete to send. Replay the others, to find out
		// whether pemba allows them.
		return nil, skip("invalid requests without a store or a query")
	}
	return queries, nil
}

// An openFGAScope provides the fields common to OpenFGA's check, batch and list requests.
type openFGAScope interface {
	GetStoreId() string
	GetAuthorizationModelId() string
	GetConsistency() fga.ConsistencyPreference
}

// An openFGAItem is a request for a check, or an item of a batch.
type openFGAItem interface {
	GetTupleKey() *fga.CheckRequestTupleKey
	GetContext() *structpb.Struct
	GetContextualTuples() *fga.ContextualTupleKeys
}

func openFGACheck(scope openFGAScope, item openFGAItem) Query {
	q := openFGAQuery(bench.Check, scope, item.GetContext(), item.GetContextualTuples().GetTupleKeys())
	q.Object = splitObject(item.GetTupleKey().GetObject())
	q.Permission = item.GetTupleKey().GetRelation()
	q.Subject = splitSubject(item.GetTupleKey().GetUser())
	return q
}

// openFGAQuery returns a partial query. The caller fills in the object, permission and subject.
func openFGAQuery(op bench.Op, scope openFGAScope, context *structpb.Struct, contextual []*fga.TupleKey) Query {
	q := Query{Op: op, Tenant: scope.GetStoreId(), Model: scope.GetAuthorizationModelId(), Context: contextText(context)}
	for ours, theirs := range openFGAConsistencies {
		if theirs == scope.GetConsistency() {
			q.Consistency = ours
		}
	}
	for _, key := range contextual {
		q.Contextual = append(q.Contextual, tuple.Tuple{
			Object:   splitObject(key.GetObject()),
			Relation: key.GetRelation(),
			Subject:  splitSubject(key.GetUser()),
			Caveat:   key.GetCondition().GetName(),
			Context:  contextText(key.GetCondition().GetContext()),
		})
	}
	return q
}

// splitObject parses "type:id". Like splitSubject, it does not validate the name, so that the report can show
// names that the peer accepts but pemba rejects.
func splitObject(text string) (o tuple.Object) {
	o.Type, o.ID, _ = strings.Cut(text, ":")
	return o
}

func splitSubject(text string) (s tuple.Subject) {
	text, s.Relation, _ = strings.Cut(text, "#")
	s.Type, s.ID, _ = strings.Cut(text, ":")
	return s
}
