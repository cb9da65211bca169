// Package impact compares who has access under two schemas.
//
// This package is not part of the supported API and may change in any version.
package impact

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Question asks who gains and who loses access if the schema of New replaces that of Old.
type Question struct {
	Old, New  *graph.Graph    // New was compiled with Symbols that were copied after the view was taken
	Changes   []schema.Change // the result of schema.Diff; other permissions are not compared
	Now       int64           // Unix nanoseconds
	Limits    graph.Limits
	Scheduler graph.Scheduler
	Time      time.Duration // how long to compare, in addition to the time for finding the objects
	Examples  int           // maximum length of Accesses.Some
}

// Permission is the effect on a permission, or on a relation of a type without permissions. If
// Compared is less than Objects, the effect is that on a random sample.
type Permission struct {
	Type, Name string
	Compared   int
	Objects    int // objects of the type that some tuple names
	Gained     Accesses
	Lost       Accesses
}

// Accesses are pairs of an object and a subject.
type Accesses struct {
	Count  int
	Sample []Access // random ones, by object and subject
}

// Access is a subject whose decision on an object changes. The subject "type:*" means all that no
// tuple names, and others that have access only as part of a wildcard.
type Access struct {
	Object        tuple.Object
	Subject       tuple.Subject
	Before, After graph.Outcome // OutcomeFailed = Check returns an error
}

// maxReads limits each list, and so its memory and the time that passes between two pauses.
// Objects with more subjects are not compared.
const maxReads = 1_000_000

// Compare lists the subjects of stored objects under both schemas, in random order until q.Time is
// over. It leaves out permissions of types without objects, and usersets. A subject gains access if
// its decision rises: from denied to conditional or an error, and from there to allowed. Tuples that
// a schema does not allow grant nothing under it. An error is that of the context or the scheduler.
func Compare(ctx context.Context, v store.View, q *Question) ([]Permission, error) {
	c := &comparison{Question: q, view: v}
	if c.findPermissions(); len(c.types) == 0 {
		return nil, nil
	}
	if err := c.findObjects(ctx); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, q.Time)
	defer cancel()
	if err := c.run(limited); err != nil && (ctx.Err() != nil || limited.Err() == nil) {
		return nil, err
	}
	var out []Permission
	for _, p := range c.permissions {
		if p.Objects = p.objects.count; p.Objects == 0 {
			continue
		}
		p.Gained.sort()
		p.Lost.sort()
		out = append(out, p.Permission)
	}
	return out, nil
}

type comparison struct {
	*Question
	view        store.View
	permissions []*permission
	types       []*objects
	lists       [2]list // under the old and the new schema; their memory is reused
}

type permission struct {
	Permission
	objects *objects
	kinds   []kind
}

// kind is a type of subjects, with the schemas under which they may have the permission: the old
// and the new one, or nil.
type kind struct {
	typ   string
	sides [2]*graph.Graph
}

// objects are the stored objects of one type.
type objects struct {
	typ         string
	permissions []*permission
	count       int
	sample      []store.Node  // random ones, all if there are at most maxSampled
	next        int           // the first of sample that has not been compared
	elapsed     time.Duration // on this type
}

// maxSampled is the maximum length of a sample. To compare more takes longer than callers wait.
const maxSampled = 1 << 20

// findPermissions selects what q.Changes name.
func (c *comparison) findPermissions() {
	type member struct{ typ, name string }
	isNamed, all := map[member]bool{}, false
	for _, change := range c.Changes {
		isNamed[member{change.Type, change.Name}] = true // without a name it is the whole type
		for _, e := range change.Effects {
			isNamed[member{e.Type, e.Name}] = true
		}
		all = all || change.Truncated
	}
	types, isKnown := map[string]*objects{}, map[member]bool{}
	for _, g := range []*graph.Graph{c.New, c.Old} {
		for _, d := range g.Schema().Definitions {
			for _, name := range d.Permissions() {
				m := member{d.Name, name}
				if isKnown[m] || !all && !isNamed[m] && !isNamed[member{d.Name, ""}] {
					continue
				}
				isKnown[m] = true
				t := types[d.Name]
				if t == nil {
					t = &objects{typ: d.Name}
					types[d.Name] = t
					c.types = append(c.types, t)
				}
				p := &permission{Permission: Permission{Type: d.Name, Name: name}, objects: t, kinds: c.kindsOf(d.Name, name)}
				t.permissions, c.permissions = append(t.permissions, p), append(c.permissions, p)
			}
		}
	}
}

func (c *comparison) kindsOf(typ, permission string) (kinds []kind) {
	for side, g := range []*graph.Graph{c.Old, c.New} {
		for _, subject := range g.SubjectTypes(typ, permission) {
			i := slices.IndexFunc(kinds, func(k kind) bool { return k.typ == subject })
			if i < 0 {
				i = len(kinds)
				kinds = append(kinds, kind{typ: subject})
			}
			kinds[i].sides[side] = g
		}
	}
	return kinds
}

func (c *comparison) findObjects(ctx context.Context) error {
	var err error
	types := make([]store.Sym, len(c.types))
	for i, t := range c.types {
		types[i] = c.view.Symbols().Lookup(t.typ)
	}
	c.view.Objects(types, func() bool {
		err = c.Scheduler.Pause(ctx)
		return err == nil
	}, func(typ int, n store.Node) { c.types[typ].add(n) })
	return err
}

func (t *objects) add(n store.Node) {
	t.count++
	if len(t.sample) < maxSampled {
		t.sample = append(t.sample, n)
	} else if i := rand.IntN(t.count); i < maxSampled {
		t.sample[i] = n
	}
}

// run compares until everything is compared or ctx ends. Each type gets the same time, so that a
// few folders are not lost among many documents.
func (c *comparison) run(ctx context.Context) error {
	for {
		var next *objects
		for _, t := range c.types {
			if t.next < len(t.sample) && (next == nil || t.elapsed < next.elapsed) {
				next = t
			}
		}
		if next == nil {
			return nil
		}
		start := time.Now()
		id := next.pick(c.view)
		for _, p := range next.permissions {
			if err := c.compare(ctx, p, tuple.Object{Type: next.typ, ID: id}); err != nil {
				return err
			}
		}
		next.elapsed += time.Since(start)
	}
}

// pick returns the ID of a random object that has not been compared.
func (t *objects) pick(v store.View) (id string) {
	i := t.next + rand.IntN(len(t.sample)-t.next)
	t.sample[t.next], t.sample[i] = t.sample[i], t.sample[t.next]
	_, id = v.NodeName(t.sample[t.next])
	t.next++
	return id
}

// compare compares a permission on one object. The object does not count as compared if a list
// exceeds its limits.
func (c *comparison) compare(ctx context.Context, p *permission, o tuple.Object) error {
	if err := c.Scheduler.Pause(ctx); err != nil { // short lists do not pause
		return err
	}
	for _, k := range p.kinds {
		for side := range k.sides {
			if err := c.list(ctx, side, &k, o, p.Name); errors.As(err, new(*graph.LimitError)) {
				return nil
			} else if err != nil {
				return err
			}
		}
		if slices.Equal(c.lists[0].all, c.lists[1].all) {
			continue
		}
		err := c.differences(ctx, func(id string, before, after graph.Outcome) {
			p.add(Access{o, tuple.Subject{Type: k.typ, ID: id}, before, after}, c.Examples)
		})
		if err != nil {
			return err
		}
	}
	p.Compared++
	return nil
}

// list has the subjects of one type that have a permission on an object.
type list struct {
	all      []listed
	unlisted graph.Outcome // of all others: that of the wildcard
}

type listed struct {
	id      string
	outcome graph.Outcome
}

// list sets c.lists[side].
func (c *comparison) list(ctx context.Context, side int, k *kind, o tuple.Object, permission string) error {
	to := &c.lists[side]
	to.all, to.unlisted = to.all[:0], graph.OutcomeDenied
	if k.sides[side] == nil {
		return nil
	}
	q := graph.SubjectsQuestion{Object: o, Permission: permission, Type: k.typ, Now: c.Now, Limits: c.Limits, Scheduler: c.Scheduler}
	q.Limits.List = maxReads
	_, err := k.sides[side].ListSubjects(ctx, c.view, &q, func(l graph.Listed) bool {
		outcome := outcomes[l.Decision]
		if l.Err != nil {
			outcome = graph.OutcomeFailed
		}
		if l.ID == tuple.Wildcard {
			to.unlisted = outcome
		}
		to.all = append(to.all, listed{l.ID, outcome})
		return true
	})
	return err
}

var outcomes = [...]graph.Outcome{
	graph.Denied: graph.OutcomeDenied, graph.Conditional: graph.OutcomeConditional, graph.Allowed: graph.OutcomeAllowed,
}

// differences yields each subject in one of the lists with its outcomes.
func (c *comparison) differences(ctx context.Context, yield func(id string, before, after graph.Outcome)) error {
	pause := func(i int) error {
		if (i+1)%store.ScanStep != 0 {
			return nil
		}
		return c.Scheduler.Pause(ctx)
	}
	old, next := &c.lists[0], &c.lists[1]
	left := map[string]graph.Outcome{} // only in old
	for i, l := range old.all {
		if err := pause(i); err != nil {
			return err
		}
		left[l.id] = l.outcome
	}
	for i, l := range next.all {
		if err := pause(i); err != nil {
			return err
		}
		before, isListed := left[l.id]
		if !isListed {
			before = old.unlisted
		}
		delete(left, l.id)
		yield(l.id, before, l.outcome)
	}
	for id, before := range left {
		yield(id, before, next.unlisted)
	}
	return nil
}

// access orders outcomes as schema.Diff does: what is uncertain lies between denied and allowed.
func access(o graph.Outcome) int {
	switch o {
	case graph.OutcomeDenied:
		return 0
	case graph.OutcomeAllowed:
		return 2
	}
	return 1
}

// add counts a subject if its access has changed.
func (p *Permission) add(a Access, examples int) {
	to := &p.Gained
	switch cmp.Compare(access(a.After), access(a.Before)) {
	case 0:
		return
	case -1:
		to = &p.Lost
	}
	to.Count++
	if len(to.Sample) < examples {
		to.Sample = append(to.Sample, a)
	} else if i := rand.IntN(to.Count); i < examples {
		to.Sample[i] = a
	}
}

func (a *Accesses) sort() {
	slices.SortFunc(a.Sample, func(a, b Access) int {
		return cmp.Or(strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Subject.Type, b.Subject.Type), strings.Compare(a.Subject.ID, b.Subject.ID))
	})
}
