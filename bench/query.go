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

// kinds lists the object types that the iam workload queries, each with the permissions to check.
var kinds = [...]struct {
	typ         string
	letter      byte
	count       func(*org) int
	permissions []string
}{
	{"instance", 'i', func(o *org) int { return o.instances },
		[]string{"list", "get", "start", "stop", "update", "delete", "set_access_bindings"}},
	{"folder", 'f', func(o *org) int { return o.folders },
		[]string{"get", "create_instance", "set_access_bindings"}},
	{"service_account", 's', func(o *org) int { return o.accounts },
		[]string{"get", "use", "create_token"}},
	{"instance_group", 'n', func(o *org) int { return o.instanceGroups },
		[]string{"get", "start", "update"}},
}

// queries returns the number of distinct queries about o. There is one for each combination of
// subject, permission and object.
func (o *org) queries() uint64 {
	n := 0
	for i := range kinds {
		n += kinds[i].count(o) * len(kinds[i].permissions)
	}
	return uint64(n) * uint64(o.users+o.accounts)
}

// query returns the n-th query about o. n must be less than o.queries().
func (o *org) query(n uint64) Query {
	subjects := uint64(o.users + o.accounts)
	s, rest := int(n%subjects), int(n/subjects)
	q := Query{Subject: o.subject(s), part: o.index}
	for i := range kinds {
		k := &kinds[i]
		size := k.count(o) * len(k.permissions)
		if rest < size {
			q.Permission = k.permissions[rest%len(k.permissions)]
			q.Object = tuple.Object{Type: k.typ, ID: id(o.prefix, k.letter, rest/len(k.permissions))}
			break
		}
		rest -= size
	}
	return q
}

// subject returns the n-th subject. The users are numbered first, then the service accounts.
func (o *org) subject(n int) tuple.Subject {
	if n < o.users {
		return tuple.Subject{Type: "user", ID: id(o.prefix, 'u', n)}
	}
	return tuple.Subject{Type: "service_account", ID: id(o.prefix, 's', n-o.users)}
}
