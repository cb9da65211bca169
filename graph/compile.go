package graph

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// These limits ensure that a large schema compiles in bounded time to a graph of proportional size.
const (
	// maxHops limits the total number of arrow hops in a schema. An arrow that occurs several times is
	// counted once.
	maxHops = 1 << 20
	// maxHopUses is like maxHops, but counts every occurrence of an arrow.
	maxHopUses = 1 << 23
)

// Compile turns a validated schema into a graph. It adds the names and shapes of the schema to
// symbols.
func Compile(s *schema.Schema, symbols *store.Symbols) (*Graph, error) {
	return CompileWithPauses(pace.Never, s, symbols)
}

// CompileWithPauses is like Compile, but calls pause regularly so that a long compilation can yield or be
// canceled. If pause returns an error, the compilation stops with that error.
func CompileWithPauses(pause schema.Pauser, s *schema.Schema, symbols *store.Symbols) (*Graph, error) {
	return compileWith(pause, s, symbols, threshold.Default())
}

// CompileWithThresholds is like Compile, but uses the thresholds t instead of the defaults. Only tests use
// it.
func CompileWithThresholds(s *schema.Schema, symbols *store.Symbols, t threshold.Set) (*Graph, error) {
	return compileWith(pace.Never, s, symbols, t)
}

func compileWith(pause schema.Pauser, s *schema.Schema, symbols *store.Symbols, t threshold.Set) (g *Graph, err error) {
	err = pace.Run(pause, func(pacer *pace.Pacer) error {
		c, err := newCompiler(pacer, s, symbols, t)
		if err != nil {
			return err
		}
		g, err = c.compile()
		return err
	})
	return g, err
}

// Recompile compiles the schema of g for another symbol table. It is equivalent to Compile, but often much
// cheaper: if the schema's names and shapes get the same numbers in both symbol tables, the new graph shares
// the compiled tables of g.
func (g *Graph) Recompile(symbols *store.Symbols) (*Graph, error) {
	c, err := newCompiler(pace.Unpaced(), g.schema, symbols, g.thresholds)
	if err != nil {
		return nil, err
	}
	if !c.g.hasSameSymbols(g) {
		return c.compile()
	}
	c.g.tables = g.tables
	c.g.wasExpensive = make([]atomic.Bool, len(g.programs))
	c.g.compiledBytes = g.compiledBytes
	return c.g, nil
}

// hasSameSymbols reports whether g and other assign the same IDs to all types, shapes and caveats. Both
// graphs must be compiled from the same schema.
func (g *Graph) hasSameSymbols(other *Graph) bool {
	sameType := func(a, b typeInfo) bool { return a.sym == b.sym }
	sameTrait := func(a, b trait) bool { return a.sym == b.sym }
	sameShape := func(a, b shape) bool { return a.id == b.id && slices.EqualFunc(a.caveats, b.caveats, sameTrait) }
	return slices.EqualFunc(g.types, other.types, sameType) && slices.EqualFunc(g.shapes, other.shapes, sameShape)
}

// newCompiler declares the types, relations and shapes of s. This is the only step of the
// compilation that uses the symbol table.
func newCompiler(pacer *pace.Pacer, s *schema.Schema, symbols *store.Symbols, t threshold.Set) (*compiler, error) {
	g := &Graph{id: graphCount.Add(1), schema: s, lowered: schema.Lower(s), syms: symbols, thresholds: t}
	g.typeIndex = map[string]int32{}
	g.caveats = map[string]*schema.CompiledCaveat{}
	g.depends.Store(&map[dependsKey]dependsOn{})
	g.reverseIndexes.Store(&map[goal]*reverseIndex{})

	c := &compiler{g: g, pacer: pacer, arrows: map[arrowID]span{}, shared: map[sharedRewrite]int32{}}
	parts := g.lowered.Stats()
	g.allowance = allowanceOf(parts, t.MinAllowance)
	g.compiledBytes = parts.TreeBytes + parts.CaveatBytes
	c.ownBytes = (parts.Relations+parts.Terms)*ownTermBytes + parts.Uses*useBytes

	if err := c.declare(); err != nil {
		return nil, err
	}
	for p := range g.programs {
		if err := c.declareShapes(int32(p)); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// compile compiles the expressions of the declared programs and returns the finished graph.
func (c *compiler) compile() (*Graph, error) {
	c.stored = make([]storedTerms, len(c.g.programs))
	c.inlined = make([]int32, len(c.g.programs))
	c.inclusion = make([][]int32, len(c.g.programs))
	for p := range c.g.programs {
		if err := c.compileBody(int32(p)); err != nil {
			return nil, err
		}
	}

	users := c.g.dependents(c.pacer)
	c.g.computeReach(c.pacer, users)
	c.g.computeCycles(c.pacer)
	c.pacer.Pause()
	c.g.numberKinds()
	c.pacer.Pause()
	c.g.findFamilies(c.pacer, users)
	c.g.findSearches(c.pacer, users)

	c.g.params = paramsOf(c.g.caveats)
	c.g.wasExpensive = make([]atomic.Bool, len(c.g.programs))
	c.g.compiledBytes += c.g.tables.bytes() + c.g.syms.Bytes() + bytesOf(c.g.wasExpensive)
	return c.g, nil
}

// compiler holds the temporary state of one compilation.
type compiler struct {
	g     *Graph
	pacer *pace.Pacer
	// arrows maps each distinct arrow to its range of Graph.hops.
	arrows map[arrowID]span
	// shared maps each rewrite that can be reused to its index in Graph.rewrites.
	shared map[sharedRewrite]int32

	// stored holds, for each program, the rewrites that read its tuples.
	stored []storedTerms
	// inlined keeps a program from being inlined twice into one union. inlined[p] is the last round that
	// inlined program p.
	inlined []int32
	// round identifies the program being compiled. It is the program's index plus one.
	round int32
	// inlines counts the programs that were inlined in this round, including the program being compiled.
	inlines int

	// hopUses and visits measure the work done so far. They are limited by maxHopUses and MaxVisits.
	hopUses int
	visits  int
	// ownBytes estimates the memory that the rewrites would need if nothing were inlined.
	ownBytes int64

	// inclusion caches the result of compiler.included for each program.
	inclusion [][]int32

	// terms is a reusable buffer for the operands of the current program's union.
	terms []int32
	// termOf lets compiler.union detect duplicate operands. termOf[i] is the serial number of the last union
	// that contained rewrite i.
	termOf []int32
	// unions is the serial number of the current union, starting at 1.
	unions int32
}

// pause adapts the pacer to a schema.Pauser. It always returns nil: the pacer reports a failure by unwinding
// the stack instead.
func (c *compiler) pause() error {
	c.pacer.Pause()
	return nil
}

// arrowID identifies an arrow. In parent->view, the tupleset is parent and the target is view.
type arrowID struct {
	tupleset int32
	target   string
}

// declare compiles the caveats and creates the types and their programs. The program bodies are compiled
// later.
func (c *compiler) declare() error {
	g := c.g
	for _, cav := range g.schema.Caveats {
		compiled, err := schema.Pauser(c.pause).CompileCaveat(cav)
		if err != nil {
			return fmt.Errorf("compile caveat %s: %w", cav.Name, err)
		}
		g.caveats[cav.Name] = compiled
		g.compiledBytes += schema.EstimateRegexpMemory(cav)
	}

	for i, d := range g.lowered.Definitions {
		c.pacer.Step(1)
		g.typeIndex[d.Name] = int32(i)
		t := typeInfo{name: d.Name, sym: g.syms.Intern(d.Name), relations: map[string]int32{}}
		for _, r := range d.Relations {
			c.pacer.Step(1)
			t.declare(r, int32(len(g.programs)))
			g.programs = append(g.programs, program{typ: int32(i), name: r.Name, source: r})
		}
		g.types = append(g.types, t)
	}
	return nil
}

// declare records that p is the program of r.
func (t *typeInfo) declare(r *schema.Relation, p int32) {
	if !r.IsHelper() {
		t.relations[r.Name] = p
		return
	}
	if t.helpers == nil {
		t.helpers = map[string]int32{}
	}
	t.helpers[r.Name] = p
}

// declareShapes creates the shapes of relation p, sorted by form.
func (c *compiler) declareShapes(p int32) error {
	g := c.g
	r := c.g.programs[p].source
	var shapes []shape
	index := map[store.ShapeID]int{} // position in shapes
	for _, t := range r.Types {
		c.pacer.Step(1)
		sh, err := c.newShape(p, t)
		if err != nil {
			return err
		}

		i, isKnown := index[sh.id]
		if !isKnown {
			i = len(shapes)
			index[sh.id] = i
			shapes = append(shapes, sh)
		}
		if err := c.allow(&shapes[i], t); err != nil {
			return err
		}
	}

	slices.SortStableFunc(shapes, func(a, b shape) int { return cmp.Compare(a.form, b.form) })
	g.programs[p].shapes = span{int32(len(g.shapes)), int32(len(g.shapes) + len(shapes))}
	g.shapes = append(g.shapes, shapes...)
	return nil
}

// newShape returns the shape of the tuples that the type restriction t allows in relation p. The caller adds
// the caveat and expiry with compiler.allow.
func (c *compiler) newShape(p int32, t schema.TypeRestriction) (shape, error) {
	g := c.g
	typ, ok := g.typeIndex[t.Type]
	if !ok {
		return shape{}, fmt.Errorf("compile %s: no type %q", c.name(p), t.Type)
	}

	sh := shape{typ: typ, program: -1}
	key := store.Shape{Type: g.types[g.programs[p].typ].sym, Relation: g.syms.Intern(g.programs[p].name), SubjectType: g.types[typ].sym}
	switch {
	case t.Wildcard:
		sh.form = wildcard
		key.SubjectRelation = store.SymWildcard
		g.types[typ].wildcards = true
	case t.Relation != "":
		subjectProgram, ok := g.types[typ].relations[t.Relation]
		if !ok {
			return shape{}, fmt.Errorf("compile %s: no relation %s#%s", c.name(p), t.Type, t.Relation)
		}
		sh.form = userset
		sh.program = subjectProgram
		key.SubjectRelation = g.syms.Intern(t.Relation)
	}

	sh.id = g.syms.InternShape(key)
	return sh, nil
}

// allow permits tuples of shape s to have the caveat and expiry that the type restriction t specifies.
func (c *compiler) allow(s *shape, t schema.TypeRestriction) error {
	switch {
	case t.Caveat != "":
		compiled := c.g.caveats[t.Caveat]
		if compiled == nil {
			return fmt.Errorf("compile type restriction %s: no caveat %q", t.Type, t.Caveat)
		}
		s.caveats = append(s.caveats, trait{sym: c.g.syms.Intern(t.Caveat), expiring: t.Expiration, caveat: compiled, name: t.Caveat})
	case t.Expiration:
		s.expiring = true
	default:
		s.bare = true
	}
	return nil
}

func (c *compiler) name(p int32) string {
	pr := &c.g.programs[p]
	return c.g.types[pr.typ].name + "#" + pr.name
}

// relation looks up a relation or permission by name in the type that defines p, and returns its program.
func (c *compiler) relation(p int32, name string) (int32, error) {
	q, ok := c.g.types[c.g.programs[p].typ].relations[name]
	if !ok {
		return 0, fmt.Errorf("compile %s: no relation or permission %q", c.name(p), name)
	}
	return q, nil
}

// compileBody compiles the expression of p.
func (c *compiler) compileBody(p int32) error {
	from := int32(len(c.g.rewrites))
	c.round = p + 1
	c.inlined[p] = c.round
	c.inlines = 1
	terms, err := c.definition(c.terms[:0], p, true)
	if err != nil {
		return err
	}
	c.terms = terms
	pr := &c.g.programs[p]
	pr.body = c.union(terms)
	pr.rewrites = span{from, int32(len(c.g.rewrites))}
	pr.leaf = c.isLeaf(pr.body)
	return nil
}

// isLeaf reports whether rewrite i can be evaluated with a few tuple lookups, without evaluating another
// program.
func (c *compiler) isLeaf(i int32) bool {
	r := c.g.rewrites[i]
	switch r.op {
	case opUnion, opIntersection:
		return !slices.ContainsFunc(c.g.children[r.from:r.to], func(k int32) bool { return !c.isLeaf(k) })
	case opExclusion:
		return c.isLeaf(r.from) && c.isLeaf(r.to)
	}
	// Opcodes are ordered by cost, and those up to opProbe evaluate no other program.
	return r.op <= opProbe
}

func (c *compiler) add(r rewrite) int32 {
	c.g.rewrites = append(c.g.rewrites, r)
	return int32(len(c.g.rewrites) - 1)
}

// sharedRewrite is the map key for deduplicating rewrites. Deduplication saves a lot of memory in a large
// schema, where most rewrites occur many times.
type sharedRewrite struct {
	rewrite
	// round is zero if all programs may share the rewrite. Otherwise it identifies the only program that may
	// use it; see compiler.round.
	round int32
}

// share returns the index of a rewrite that equals r, and adds r if there is none.
func (c *compiler) share(r rewrite, round int32) int32 {
	key := sharedRewrite{r, round}
	i, known := c.shared[key]
	if !known {
		i = c.add(r)
		c.shared[key] = i
	}
	return i
}

// group adds a union or intersection rewrite and returns its index. It orders the children from cheap to
// expensive.
func (c *compiler) group(op opcode, children []int32) int32 {
	g := c.g
	from := int32(len(g.children))
	for cost := opNil; cost < opcodes; cost++ {
		for _, i := range children {
			if c.cost(i) == cost {
				g.children = append(g.children, i)
			}
		}
	}
	return c.add(rewrite{op, span{from, int32(len(g.children))}})
}

// cost estimates how expensive rewrite i is. The estimate is an opcode, because opcodes are ordered by cost.
//
// A probe that accepts a wildcard ranks above other probes. ListObjects starts from the cheapest operand of
// an intersection, and a wildcard is a poor start because it may match many objects.
func (c *compiler) cost(i int32) opcode {
	g := c.g
	r := c.g.rewrites[i]
	switch {
	case r.op == opProbe && g.shapes[r.to-1].form == wildcard:
		return opMembers
	case r.op == opUnion:
		costliest := slices.MaxFunc(g.children[r.from:r.to], func(a, b int32) int { return cmp.Compare(c.cost(a), c.cost(b)) })
		return c.cost(costliest)
	}
	return r.op
}

// expr compiles expression e of program p as a separate rewrite.
func (c *compiler) expr(p int32, e schema.Expr) (int32, error) {
	terms, err := c.flatten(nil, p, e, false)
	if err != nil {
		return 0, err
	}
	return c.union(terms), nil
}

func (c *compiler) intersection(p int32, e *schema.Intersection) (int32, error) {
	var children []int32
	for _, child := range e.Children {
		i, err := c.expr(p, child)
		if err != nil {
			return 0, err
		}
		children = append(children, i)
	}
	return c.group(opIntersection, children), nil
}

func (c *compiler) exclusion(p int32, e *schema.Exclusion) (int32, error) {
	base, err := c.expr(p, e.Base)
	if err != nil {
		return 0, err
	}
	minus, err := c.expr(p, e.Subtract)
	if err != nil {
		return 0, err
	}
	return c.add(rewrite{opExclusion, span{base, minus}}), nil
}

// arrow compiles an arrow of p's type. Equal arrows share their hops.
func (c *compiler) arrow(p int32, e *schema.Arrow) (int32, error) {
	g := c.g
	op := opArrow
	round := int32(0)
	if e.All {
		// Do not share an .all() rewrite between programs, because computeCycles marks it separately for each
		// program.
		op = opAll
		round = c.round
	}

	tupleset, err := c.relation(p, e.Tupleset)
	if err != nil {
		return 0, err
	}

	id := arrowID{tupleset, e.Target}
	hops, done := c.arrows[id]
	if !done {
		hops.from = int32(len(g.hops))
		g.hops = append(g.hops, g.hopsOf(p, e)...)
		hops.to = int32(len(g.hops))
		c.arrows[id] = hops
	}

	c.pacer.Step(int(hops.to - hops.from))
	c.hopUses += int(hops.to - hops.from)
	if len(g.hops) > maxHops || c.hopUses > maxHopUses {
		return 0, schema.Errors{schema.ErrorAt(e.Pos, e.Tupleset, "the arrows up to this one lead to too many types (more than %d in total)", maxHops)}
	}
	return c.share(rewrite{op, hops}, round), nil
}

// hopsOf returns the hops of the arrow e, which occurs in program p.
func (g *Graph) hopsOf(p int32, e *schema.Arrow) []hop {
	var hops []hop
	shapes := g.programs[g.types[g.programs[p].typ].relations[e.Tupleset]].shapes
	for i := shapes.from; i < shapes.to; i++ {
		if g.shapes[i].form == wildcard {
			continue
		}
		typ := &g.types[g.shapes[i].typ]
		target, ok := typ.relations[e.Target]
		if !ok {
			target, ok = typ.helpers[e.Target]
		}
		if !ok {
			target = -1
		}
		hops = append(hops, hop{i, target})
	}
	return hops
}
