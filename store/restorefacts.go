package store

import (
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// decodedFacts is a facts section; references are indexes into its own lists.
type decodedFacts struct {
	names  []string
	shapes [][4]uint64 // names: type, relation, subject type, subject relation
	nodes  []decodedNode
	cavs   []decodedNode // a caveat's name and context
	facts  []decodedFact
}

type decodedNode struct {
	name uint64
	text string
}

type decodedFact struct {
	object, subject  uint64 // distance from the newest node
	shape, caveat    uint32 // caveat: 0 = none, else index + 1
	expires          int64
	created, deleted uint64 // created: a difference, see factHasCreated
	flags            byte
}

func (r *reader) facts() decodedFacts {
	const maxCount = 1 << 24
	var d decodedFacts
	d.names = list(r, maxCount, 1, r.string)
	d.shapes = list(r, maxCount, 4, func() (sh [4]uint64) {
		for i := range sh {
			sh[i] = r.index(len(d.names))
		}
		return sh
	})
	node := func() decodedNode {
		n := decodedNode{r.index(len(d.names)), r.sharedString()}
		if len(n.text) > maxText {
			r.fail(fmt.Errorf("a text of %d bytes", len(n.text)))
		}
		return n
	}
	d.nodes = list(r, maxCount, 2, node)
	d.cavs = list(r, maxCount, 2, node)
	n := r.count(maxCount, 4)
	d.facts = make([]decodedFact, n)
	for i := range d.facts {
		r.fact(&d.facts[i], &d)
	}
	return d
}

func (r *reader) fact(f *decodedFact, d *decodedFacts) {
	f.flags = r.byte()
	f.object, f.subject, f.shape = r.uvarint(), r.uvarint(), uint32(r.index(len(d.shapes)))
	if f.flags == 0 {
		return
	}
	if f.flags >= factFlags {
		r.fail(fmt.Errorf("unknown flags %x", f.flags))
	}
	if f.flags&factHasCaveat != 0 {
		f.caveat = uint32(r.index(len(d.cavs))) + 1
	}
	if f.flags&factHasExpiry != 0 {
		f.expires = r.varint()
	}
	if f.flags&factHasCreated != 0 {
		f.created = r.uvarint()
	}
	if f.flags&factHasDeleted != 0 {
		f.deleted = r.uvarint()
	}
}

// index reads an index into a list of n elements.
func (r *reader) index(n int) uint64 {
	v := r.uvarint()
	if v >= uint64(n) {
		r.fail(fmt.Errorf("reference %d into a list of %d", v, n))
		return 0
	}
	return v
}

// tenantLoader builds a tenant's generation. It adds names and facts section by
// section, and builds the rows at the end.
type tenantLoader struct {
	g       *generation
	st      *state
	kinds   []nodeKind                 // by node
	ended   map[endedKey]uint32        // newest version of each tuple of which a version has ended
	created uint64                     // of the last fact created above the horizon
	plain   map[ShapeID]*shapeCounters // counters of facts without extras
	loaded  uint64                     // sum of prefetched slots: keeps the compiler from removing the loads
}

type nodeKind struct {
	typ      Sym
	wildcard bool
}

type endedKey struct {
	object, subject ObjectID
	shape           ShapeID
}

// shapeCounters caches the counters of a shape's tuples without caveat and expiry.
type shapeCounters struct {
	traits *traitCount
	stat   *shapeStat
}

func newTenantLoader(g *generation, st *state) *tenantLoader {
	return &tenantLoader{g: g, st: st, kinds: make([]nodeKind, 1), ended: map[endedKey]uint32{}, plain: map[ShapeID]*shapeCounters{}}
}

// loadFacts adds a section's facts to the current tenant.
func (l *loader) loadFacts(d *decodedFacts) error {
	if l.cur == nil {
		return errors.New("tuples without a tenant")
	}
	if err := l.cur.load(d); err != nil || l.maxBytes == 0 {
		return err
	}
	var used Memory
	if used.add(l.cur.g); used.Total() > l.maxBytes {
		return ErrTooLarge
	}
	return nil
}

func (t *tenantLoader) load(d *decodedFacts) error {
	names := make([]Sym, len(d.names))
	for i, s := range d.names {
		names[i] = t.g.syms.Intern(s)
	}
	shapes := make([]Shape, len(d.shapes))
	ids := make([]ShapeID, len(d.shapes))
	for i, sh := range d.shapes {
		shapes[i] = Shape{names[sh[0]], names[sh[1]], names[sh[2]], names[sh[3]]}
		ids[i] = t.g.syms.InternShape(shapes[i])
	}
	for nodes := range slices.Chunk(d.nodes, lookupBatch) {
		if err := t.nodes(nodes, names); err != nil {
			return err
		}
	}
	cavs := make([]CaveatRef, len(d.cavs)+1)
	for i, c := range d.cavs {
		cavs[i+1] = t.g.internCaveat(names[c.name], c.text)
	}
	if int(t.g.facts.len())+len(d.facts) > maxFacts || len(t.kinds) > maxNodes {
		return errors.New("more tuples than a tenant can have")
	}
	for i := range d.facts {
		f := &d.facts[i]
		newest := uint64(t.g.nodes.len())
		if f.object >= newest || f.subject >= newest {
			return fmt.Errorf("reference %d or %d behind the newest of %d objects", f.object, f.subject, newest)
		}
		v := version{object: ObjectID(newest - f.object), subject: ObjectID(newest - f.subject), shape: ids[f.shape], caveat: cavs[f.caveat], expires: f.expires}
		if f.flags&factHasCreated != 0 {
			v.created = t.created + f.created
		}
		if err := t.fact(v, &shapes[f.shape], f); err != nil {
			return err
		}
	}
	return nil
}

// nodes adds at most lookupBatch new nodes.
func (t *tenantLoader) nodes(nodes []decodedNode, names []Sym) error {
	var hashes [lookupBatch]uint64
	for i := range nodes {
		hashes[i] = hashNode(names[nodes[i].name], nodes[i].text)
		p := t.g.nodeIndex.probe(hashes[i])
		t.loaded += p.load()
	}
	for i := range nodes {
		typ, id := names[nodes[i].name], nodes[i].text
		if t.g.findNode(hashes[i], typ, id) != 0 {
			return fmt.Errorf("object %s:%s occurs twice", t.g.syms.Name(typ), id)
		}
		t.g.addNode(hashes[i], typ, id)
		t.kinds = append(t.kinds, nodeKind{typ, id == tuple.Wildcard})
	}
	return nil
}

// fact adds a version, which may have ended already, but not to its rows.
func (t *tenantLoader) fact(v version, sh *Shape, d *decodedFact) error {
	if err := t.check(&v, sh, d); err != nil {
		return err
	}
	g := t.g
	if v.created != 0 {
		t.created = v.created
		g.log.created(v.created, g.facts.len()+1)
	}
	older := uint32(0)
	if len(t.ended) > 0 {
		if older = t.ended[endedKey{v.object, v.subject, v.shape}]; older != 0 {
			if end := g.deleted(g.facts.at(older)); end == 0 || end > v.created {
				return fmt.Errorf("two versions of a tuple at revision %d", v.created)
			}
		}
	}
	ref, f := g.facts.next()
	f.object, f.subject, f.shape = v.object, v.subject, v.shape
	x := g.addExtra(v, older)
	if x != 0 {
		g.extras.at(x).deleted.Store(d.deleted)
	} else if d.deleted != 0 {
		x = g.endedAt(d.deleted)
	}
	f.extra.Store(x)
	g.facts.publish()
	if d.deleted != 0 || older != 0 {
		t.ended[endedKey{v.object, v.subject, v.shape}] = ref
	}
	t.account(f, v.created, d.deleted)
	return nil
}

// account updates the counters of the version's class.
func (t *tenantLoader) account(f *fact, created, deleted uint64) {
	g := t.g
	if f.extra.Load() != 0 {
		g.account(f, [2]uint32{}, 1, created)
		if deleted != 0 {
			g.account(f, [2]uint32{}, -1, deleted)
		}
		return
	}
	c := t.plain[f.shape]
	if c == nil {
		c = &shapeCounters{g.count(g.traitsOf(f)), g.internStat(f.shape)}
		t.plain[f.shape] = c
	}
	c.traits.live.Add(1)
	storeMax(&c.stat.changed, created)
	storeMax(&g.changed, created)
}

// check refuses versions that no store can contain: names that contradict the
// shape, or revisions that are out of range or order.
func (t *tenantLoader) check(v *version, sh *Shape, d *decodedFact) error {
	object, subject := t.kinds[v.object], t.kinds[v.subject]
	switch {
	case object.typ != sh.Type || subject.typ != sh.SubjectType || subject.wildcard != (sh.SubjectRelation == SymWildcard):
		_, id := t.g.nodeName(v.object)
		return fmt.Errorf("tuple %s:%s does not fit its shape", t.g.syms.Name(object.typ), id)
	case v.expires < 0:
		return fmt.Errorf("tuple expires at %d", v.expires)
	case v.created > t.st.revision || d.deleted > t.st.revision || d.deleted != 0 && (d.deleted < v.created || d.deleted <= t.st.horizon),
		v.created < t.created, v.created != 0 && v.created <= t.st.horizon:
		return fmt.Errorf("tuple created at %d and deleted at %d, after one created at %d, in a snapshot at %d with the horizon at %d",
			v.created, d.deleted, t.created, t.st.revision, t.st.horizon)
	}
	return nil
}

// finish builds the rows and the change log.
func (t *tenantLoader) finish() error {
	if err := t.g.buildRows(); err != nil {
		return err
	}
	t.g.rebuildChanges(t.st.horizon)
	return nil
}
