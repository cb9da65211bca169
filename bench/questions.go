package bench

import (
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// Question asks whether Subject has Permission on Object.
type Question struct {
	Object     tuple.Object
	Permission string
	Subject    tuple.Subject
	part       int     // the part that contains both, 0 if the population has no parts
	detail     *detail // nil = about a population
}

func (q Question) String() string {
	return q.Object.String() + " " + q.Permission + " " + q.Subject.String()
}

// Request returns q as a Check request at consistency any.
func (q *Question) Request(tenant string) *pb.CheckRequest {
	return &pb.CheckRequest{
		Tenant:     tenant,
		Object:     &pb.Object{Type: q.Object.Type, Id: q.Object.ID},
		Permission: q.Permission,
		Subject:    subjectMessage(q.Subject),

		ContextJson: q.context(), ContextualTuples: q.contextualTuples(),
	}
}

// item returns q as an item of a batch.
func (q *Question) item() *pb.BatchCheckItem {
	return &pb.BatchCheckItem{
		Object:      &pb.Object{Type: q.Object.Type, Id: q.Object.ID},
		Permission:  q.Permission,
		Subject:     subjectMessage(q.Subject),
		ContextJson: q.context(),
	}
}

// fill sets an existing item of a batch to q.
func (q *Question) fill(item *pb.BatchCheckItem) {
	item.Object.Type, item.Object.Id, item.Permission = q.Object.Type, q.Object.ID, q.Permission
	item.Subject.Type, item.Subject.Id, item.Subject.Relation = q.Subject.Type, q.Subject.ID, q.Subject.Relation
	item.ContextJson = q.context()
}

func subjectMessage(s tuple.Subject) *pb.Subject {
	return &pb.Subject{Type: s.Type, Id: s.ID, Relation: s.Relation}
}

// kinds lists the permissions that are checked on each type.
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
	{"instance_group", 'n', func(o *org) int { return o.groups },
		[]string{"get", "start", "update"}},
}

// questions returns the number of different questions about o: subjects times
// permissions times objects.
func (o *org) questions() uint64 {
	n := 0
	for i := range kinds {
		n += kinds[i].count(o) * len(kinds[i].permissions)
	}
	return uint64(n) * uint64(o.users+o.accounts)
}

// question returns the n-th question about o, n < o.questions().
func (o *org) question(n uint64) Question {
	subjects := uint64(o.users + o.accounts)
	s, rest := int(n%subjects), int(n/subjects)
	q := Question{Subject: o.subject(s), part: o.index}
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

// subject returns the n-th subject: first the users, then the service accounts.
func (o *org) subject(n int) tuple.Subject {
	if n < o.users {
		return tuple.Subject{Type: "user", ID: id(o.prefix, 'u', n)}
	}
	return tuple.Subject{Type: "service_account", ID: id(o.prefix, 's', n-o.users)}
}
