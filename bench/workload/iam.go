package workload

import (
	"errors"
	"fmt"
	"sort"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/examples"
	"github.com/pemba-authz/pemba/tuple"
)

// Schema returns the schema of examples/cloud.yaml, which the iam workload uses.
var Schema = sync.OnceValues(func() (string, error) {
	var file struct {
		Schema string `yaml:"schema"`
	}
	if err := yaml.Unmarshal([]byte(examples.Cloud), &file); err != nil {
		return "", fmt.Errorf("read the cloud example: %w", err)
	}
	if file.Schema == "" {
		return "", errors.New("read the cloud example: it has no schema")
	}
	return file.Schema, nil
})

// iam is the workload that scales up the cloud example to many organizations of equal size. Each
// query is about a subject and an object of the same organization.
type iam struct {
	seed       uint64
	orgs       []org
	starts     []uint64 // index of each organization's first query
	queryCount uint64   // number of queries
}

func newIAM(p Plan) *iam {
	im := &iam{seed: p.Seed, orgs: make([]org, p.Parts)}
	remaining := p.Tuples
	for i := range im.orgs {
		budget := remaining / (len(im.orgs) - i)
		remaining -= budget
		im.orgs[i] = planOrg(i, budget)
		im.orgs[i].instances = im.orgs[i].generate(p.Seed, func(tuple.Tuple) bool { return true })
		im.starts = append(im.starts, im.queryCount)
		im.queryCount += im.orgs[i].queries()
	}
	return im
}

func (im *iam) Schema() (string, error) { return Schema() }

func (im *iam) Tuples(yield func(tuple.Tuple) bool) {
	for i := range im.orgs {
		stopped := false
		im.orgs[i].generate(im.seed, func(t tuple.Tuple) bool {
			stopped = !yield(t)
			return !stopped
		})
		if stopped {
			return
		}
	}
}

func (im *iam) Total() uint64 { return im.queryCount }

func (im *iam) Query(n uint64) Query {
	i := sort.Search(len(im.starts), func(i int) bool { return im.starts[i] > n }) - 1
	return im.orgs[i].query(n - im.starts[i])
}

func (im *iam) ListCandidates(q *Query, ofObjects bool) (int, func(int) string) {
	o := &im.orgs[q.Part]
	letter, count := o.candidates(q, ofObjects)
	return count, func(i int) string { return id(o.prefix, letter, i) }
}

// candidates describes the IDs that a list of objects or subjects could return for q. It returns their type letter
// and how many there are.
func (o *org) candidates(q *Query, ofObjects bool) (letter byte, count int) {
	switch {
	case ofObjects:
		for _, k := range kinds {
			if k.typ == q.Object.Type {
				return k.letter, k.count(o)
			}
		}
	case q.Subject.Type == "user":
		return 'u', o.users
	}
	return 's', o.accounts
}

// TupleSource implements Generator. This workload cannot generate one object's tuples in isolation, so
// tupleSource generates and indexes the whole organization.
func (im *iam) TupleSource(part int) func(tuple.Object) []tuple.Tuple {
	byObject := make(map[tuple.Object][]tuple.Tuple)
	im.orgs[part].generate(im.seed, func(t tuple.Tuple) bool {
		byObject[t.Object] = append(byObject[t.Object], t)
		return true
	})
	return func(o tuple.Object) []tuple.Tuple { return byObject[o] }
}

// Scratch returns a tuple that grants a role on an instance. Nothing else refers to the instance or the user,
// so the tuple affects no query.
func (im *iam) Scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: "instance", ID: object},
		Relation: "compute_operator",
		Subject:  tuple.Subject{Type: "user", ID: subject},
	}
}
