package trial

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// A Query is a check or a list request that can be sent to both servers. It has no consistency token and no
// cursor, because those are valid only on the server that issued them.
type Query struct {
	// Op is bench.Check, bench.ListObjects or bench.ListSubjects.
	Op bench.Op

	// Tenant is the ID of an OpenFGA store, or the tenant from a decision log. It is empty if the input
	// specifies neither.
	Tenant string

	// Model is the ID of an OpenFGA model. If it is empty, each server uses its newest model.
	Model string

	// Object.ID is empty when listing objects, and Subject.ID is empty when listing subjects.
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject

	// Context is a JSON object, or empty.
	Context    string
	Contextual []tuple.Tuple

	Consistency Consistency

	// IsStreamed selects OpenFGA's StreamedListObjects, which has no limit on its results.
	IsStreamed bool

	// Limit is the size of a page of SpiceDB's LookupResources, or 0 for the whole list.
	Limit uint32
}

// Consistency specifies how fresh a result must be.
type Consistency uint8

const (
	// ServerDefault leaves the choice to the server.
	ServerDefault Consistency = iota

	// MinimizeLatency accepts cached results, which may be stale.
	MinimizeLatency

	// FullyConsistent requires a result that reflects all acknowledged writes.
	FullyConsistent
)

// String formats q like the arguments of the corresponding CLI command, such as "doc:readme view user:ann" or
// "list objects doc view user:ann". It omits the context.
func (q Query) String() string {
	switch q.Op {
	case bench.ListObjects:
		return fmt.Sprintf("list objects %s %s %s", q.Object.Type, q.Permission, q.Subject)
	case bench.ListSubjects:
		return fmt.Sprintf("list subjects %s %s %s", q.Object, q.Permission, strings.TrimSuffix(q.Subject.Type+"#"+q.Subject.Relation, "#"))
	}
	return fmt.Sprintf("%s %s %s", q.Object, q.Permission, q.Subject)
}

// key returns a map key for q. It ignores consistency, streaming and page size.
func (q Query) key() string {
	return fmt.Sprintf("%q", []any{q.Tenant, q.Model, q.String(), q.Context, q.Contextual})
}

// Anybody is a random subject ID that appears in no tuple. Checking this subject reveals the access that
// wildcards grant.
var Anybody = "anybody-" + rand.Text()[:8]

// checkOf returns a check that tests whether the list query q should include the given ID.
func (q Query) checkOf(id string) Query {
	switch {
	case q.Op == bench.ListObjects:
		q.Object.ID = id
	case id == "*":
		q.Subject.ID = Anybody
	default:
		q.Subject.ID = id
	}
	q.Op = bench.Check
	return q
}

// ListFor converts the check q to a list query. If op is bench.ListObjects, the query lists the objects that
// q's subject can access. If op is bench.ListSubjects, it lists the subjects that can access q's object.
func (q Query) ListFor(op bench.Op) Query {
	q.Op = op
	if op == bench.ListObjects {
		q.Object.ID = ""
	} else {
		q.Subject.ID = ""
	}
	return q
}

// contextText returns a context as JSON with sorted keys, or "" if it is empty.
func contextText(context *structpb.Struct) string {
	if len(context.GetFields()) == 0 {
		return ""
	}
	text, _ := json.Marshal(tuple.MarkRounded(context.AsMap())) // AsMap returns only values that JSON can express.
	return string(text)
}

// contextMessage is the inverse of contextText.
func contextMessage(text string) (*structpb.Struct, error) {
	if text == "" {
		return nil, nil
	}
	context := &structpb.Struct{}
	if err := context.UnmarshalJSON([]byte(text)); err != nil {
		return nil, &Failure{Kind: InvalidQuery, Code: "not sent", Message: "the context is not a JSON object: " + err.Error()}
	}
	return context, nil
}
