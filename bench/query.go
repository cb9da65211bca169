package bench

import (
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A Query is a check of whether Subject has Permission on Object.
type Query struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	// part identifies the organization or company that the object and subject belong to. It is 0 in workloads
	// that have neither.
	part int
	// detail is set only for queries about a user's own data.
	detail *detail
}

func (q Query) String() string {
	return q.Object.String() + " " + q.Permission + " " + q.Subject.String()
}

// Request returns q as a Check request with the default consistency, "any".
func (q *Query) Request(tenant string) *pb.CheckRequest {
	return &pb.CheckRequest{
		Tenant:           tenant,
		Object:           &pb.Object{Type: q.Object.Type, Id: q.Object.ID},
		Permission:       q.Permission,
		Subject:          tuplepb.Subject(q.Subject),
		ContextJson:      q.context(),
		ContextualTuples: q.contextualTuples(),
	}
}

// item returns q as an item of a batch.
func (q *Query) item() *pb.BatchCheckItem {
	return &pb.BatchCheckItem{
		Object:      &pb.Object{Type: q.Object.Type, Id: q.Object.ID},
		Permission:  q.Permission,
		Subject:     tuplepb.Subject(q.Subject),
		ContextJson: q.context(),
	}
}

// fill overwrites an existing batch item with q, which avoids allocating a new message.
func (q *Query) fill(item *pb.BatchCheckItem) {
	item.Object.Type = q.Object.Type
	item.Object.Id = q.Object.ID
	item.Permission = q.Permission
	item.Subject.Type = q.Subject.Type
	item.Subject.Id = q.Subject.ID
	item.Subject.Relation = q.Subject.Relation
	item.ContextJson = q.context()
}
