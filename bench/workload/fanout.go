package workload

import (
	"strconv"

	"github.com/pemba-authz/pemba/tuple"
)

const fanoutSchema = `definition user {}

definition project {
	relation member: user
}

definition workspace {
	relation project: project
	relation licensed: user

	permission open = project->member & licensed
}
`

// maxProjects is the number of projects in a workspace, if the population is large enough.
const maxProjects = 100_000

// fanout is a workload in which one operand of an intersection has a very large fan-out. To open a workspace,
// a user needs a license for it and must be a member of one of its many projects. A workspace's own users
// meet both conditions. The users of the next workspace have only the license.
//
// IDs have the form "w<workspace>-<letter><number>". The letter is u for a user, p for a project and w for
// the workspace.
type fanout struct {
	seed       uint64
	allowed    float64
	workspaces int
	// projects and users are the number of projects and of users in each workspace.
	projects, users int
	// archived is the number of extra projects that belong to no workspace. They pad the population to the
	// exact number of tuples.
	archived int
}

// newFanout sizes the workload. Each project and each user takes two tuples.
func newFanout(p Plan) *fanout {
	const projectsPerUser = 4
	const tuplesPerUser = 2*projectsPerUser + 2
	f := &fanout{seed: p.Seed, allowed: p.Allowed}
	f.users = min(maxProjects/projectsPerUser, p.Tuples/2/tuplesPerUser)
	f.projects = f.users * projectsPerUser
	f.workspaces = p.Tuples / (f.users * tuplesPerUser)
	f.archived = p.Tuples % (f.users * tuplesPerUser)
	return f
}

func (f *fanout) Schema() (string, error) { return fanoutSchema, nil }

func (f *fanout) object(workspace int, typ string, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: id("w"+strconv.Itoa(workspace), typ[0], n)}
}

func (f *fanout) user(workspace, n int) tuple.Subject {
	return asSubject(f.object(workspace%f.workspaces, "user", n))
}

func (f *fanout) workspace(w int) []tuple.Tuple {
	t := objectTuples{object: f.object(w, "workspace", 0)}
	for n := range f.projects {
		t.add("project", asSubject(f.object(w, "project", n)))
	}
	for n := range f.users {
		t.add("licensed", f.user(w, n))
		t.add("licensed", f.user(w+1, n))
	}
	return t.tuples
}

// project returns the membership tuple of project n in workspace w. Each project has one member. That is user
// n if there is such a user, and otherwise a random user.
func (f *fanout) project(w, n int) []tuple.Tuple {
	member := n
	if n >= f.users {
		d := newAttributeRand(f.seed, w, 'p', n)
		member = d.intN(f.users)
	}
	return []tuple.Tuple{{Object: f.object(w, "project", n), Relation: "member", Subject: f.user(w, member)}}
}

// projectsOf returns the number of project IDs in workspace w. Archived projects take their IDs from
// workspace 0.
func (f *fanout) projectsOf(w int) int {
	if w == 0 {
		return f.projects + f.archived
	}
	return f.projects
}

func (f *fanout) Tuples(yield func(tuple.Tuple) bool) {
	for w := range f.workspaces {
		if !yieldObjects(f.projectsOf(w), func(n int) []tuple.Tuple { return f.project(w, n) }, yield) {
			return
		}
	}
	yieldObjects(f.workspaces, f.workspace, yield)
}

func (f *fanout) Total() uint64 { return uint64(f.workspaces) * uint64(f.users) * 2 }

// Query returns the n-th query. Its user is always licensed, so the result depends only on project
// membership.
func (f *fanout) Query(n uint64) Query {
	d := newAttributeRand(f.seed, int(n))
	w := d.intN(f.workspaces)
	q := Query{Object: f.object(w, "workspace", 0), Permission: "open"}
	if d.float() >= f.allowed {
		w++
	}
	q.Subject = f.user(w, d.intN(f.users))
	return q
}

func (f *fanout) ListCandidates(q *Query, ofObjects bool) (int, func(int) string) {
	if ofObjects {
		return f.workspaces, func(i int) string { return f.object(i, "workspace", 0).ID }
	}
	w, _, _, _ := parseID(q.Object.ID)
	return 2 * f.users, func(i int) string { return f.user(w+i%2, i/2).ID }
}

func (f *fanout) TupleSource(int) func(tuple.Object) []tuple.Tuple {
	return cacheTuples(func(o tuple.Object) []tuple.Tuple {
		w, letter, n, ok := parseID(o.ID)
		switch {
		case !ok || w >= f.workspaces:
			return nil
		case letter == 'w' && n == 0:
			return f.workspace(w)
		case letter == 'p' && n < f.projectsOf(w):
			return f.project(w, n)
		}
		return nil
	})
}

func (f *fanout) Scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{Object: tuple.Object{Type: "project", ID: object}, Relation: "member", Subject: tuple.Subject{Type: "user", ID: subject}}
}
