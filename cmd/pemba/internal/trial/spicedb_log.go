package trial

import (
	"bytes"
	"cmp"
	"regexp"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// A spiceDBRequest holds the relevant fields of a check or list request in SpiceDB's log. SpiceDB logs
// requests with encoding/json, whose output protojson cannot decode into the generated types.
type spiceDBRequest struct {
	Consistency struct {
		Requirement struct{ FullyConsistent bool }
	}
	Resource   spiceDBObject
	Permission string
	Subject    struct {
		Object   spiceDBObject
		Relation string `json:"optional_relation"`
	}
	Context *structpb.Struct

	// Items is set only for a batch of checks.
	Items []spiceDBRequest

	// The remaining fields are set only for list requests.
	ResourceType    string `json:"resource_object_type"`
	SubjectType     string `json:"subject_object_type"`
	SubjectRelation string `json:"optional_subject_relation"`
	Limit           uint32 `json:"optional_limit"`
}

type spiceDBObject struct {
	Type string `json:"object_type"`
	ID   string `json:"object_id"`
}

var (
	colorCode = regexp.MustCompile(`\x1b\[[0-9;]*m`)

	// spiceDBMethod and spiceDBContent match the log fields for the method and the request body, in both the
	// JSON and the "console" log format.
	spiceDBMethod  = regexp.MustCompile(`grpc\.method(?:"\s*:\s*"|=)(\w+)`)
	spiceDBContent = regexp.MustCompile(`grpc\.request\.content(?:"\s*:\s*|=)\{`)
)

// parseSpiceDBLine returns the queries in a line of SpiceDB's log. It drops consistency tokens, so a request
// with a token gets the default consistency.
func parseSpiceDBLine(line []byte) (queries []Query, err error) {
	if bytes.IndexByte(line, '\x1b') >= 0 {
		line = colorCode.ReplaceAll(line, nil)
	}

	method := spiceDBMethod.FindSubmatch(line)
	content := spiceDBContent.FindIndex(line)
	if method == nil || content == nil {
		return nil, skipUnreadable
	}
	op, isQuery := spiceDBOps[string(method[1])]
	if !isQuery {
		return nil, skipOtherMethod
	}

	var request spiceDBRequest
	if err := decodeObject(line[content[0]:], &request); err != nil {
		return nil, err
	}
	items := request.Items
	if len(items) == 0 {
		items = []spiceDBRequest{request}
	}

	for _, r := range items {
		q := Query{
			Op:         op,
			Object:     tuple.Object{Type: cmp.Or(r.ResourceType, r.Resource.Type), ID: r.Resource.ID},
			Permission: r.Permission,
			Subject: tuple.Subject{
				Type:     cmp.Or(r.SubjectType, r.Subject.Object.Type),
				ID:       r.Subject.Object.ID,
				Relation: cmp.Or(r.SubjectRelation, r.Subject.Relation),
			},
			Context: contextText(r.Context),
			Limit:   r.Limit,
		}
		if q.Object.Type == "" || q.Permission == "" || q.Subject.Type == "" {
			return nil, skipUnreadable
		}
		if request.Consistency.Requirement.FullyConsistent {
			q.Consistency = FullyConsistent
		}
		queries = append(queries, q)
	}
	return queries, nil
}

var spiceDBOps = map[string]bench.Op{
	"CheckPermission":      bench.Check,
	"CheckBulkPermissions": bench.Check,
	"BulkCheckPermission":  bench.Check,
	"LookupResources":      bench.ListObjects,
	"LookupSubjects":       bench.ListSubjects,
}
