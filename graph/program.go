// Package graph answers questions about tuples: check, list objects, list subjects, expand
// and explain. Compile turns a schema into a Graph, which is safe for concurrent use.
//
// This package is not part of the supported API and may change in any version.
package graph

import (
	"sync/atomic"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// Graph is a compiled schema: one program for each relation and permission, in dense slices
// that refer to each other by index. It does not depend on any tuple, so tenants with the same
// schema share it. It is safe for concurrent use.
type Graph struct {
	id     uint64
	schema *schema.Schema
	syms   *store.Symbols
	tables

	// Computed when first needed.
	depends        atomic.Pointer[map[dependsKey]dependsOn]
	reverseIndexes atomic.Pointer[map[int32]*reverseIndex]
	polarities     atomic.Pointer[schema.Dependencies]

	searchMode atomic.Int32
}

// tables holds the output of the compiler. It does not change after compilation, and depends only
// on the schema and on the numbers that the symbol table has given to its names and shapes.
type tables struct {
	types        []typeInfo
	typeIndex    map[string]int32
	programs     []program
	rewrites     []rewrite // children come before their parents
	children     []int32   // rewrites of unions and intersections
	shapes       []shape   // grouped by relation: plain, wildcard, userset
	hops         []hop     // of arrows
	caveats      map[string]*schema.CompiledCaveat
	searches     []search
	subjectKinds store.Kinds // see numberKinds
	shapeAt      []shapeSlot // by id; only if a search has many roles

	// For each rewrite and each program, a row of bits says which kinds of subject it can
	// reach; see plainKind and usersetKind. A row has "words" words.
	words        int
	reach        []uint64
	programReach []uint64

	cyclic []bool // by rewrite: see computeCycles
}

type typeInfo struct {
	name      string
	sym       store.Sym
	relations map[string]int32 // name -> program
	wildcards bool             // some relation accepts type:*

	// Kinds of subjects for searches: the type itself and its wildcard; -1 = no tuple names
	// it. See numberKinds.
	kind, wildcardKind int
}

// program is a compiled relation or permission of one type.
type program struct {
	typ      int32
	name     string
	body     int32   // rewrite
	shapes   span    // of g.shapes: what tuples of this relation may look like
	leaf     bool    // a few lookups on one object, which need no memo
	family   []int32 // of a group relation; see groups.go
	nesting  []int32 // of a group relation: its shapes of usersets
	nests    bool    // some relation of the family has such shapes
	kind     int     // of its usersets, as typeInfo.kind
	rewrites span    // of its body, without those that it shares with other programs
	search   int32   // of g.searches, -1 = none; see search.go
	source   *schema.Relation
}

// span is the half-open range [from, to) of a slice of the graph.
type span struct{ from, to int32 }

// opcode is the operator of a rewrite. The order is that of the cost, and unions and
// intersections evaluate their children in this order.
type opcode uint8

const (
	opNil          opcode = iota
	opSelf                // the object itself; from = type
	opMember              // the userset object#program itself; from = program
	opProbe               // plain and wildcard subjects; span of shapes
	opMembers             // usersets; span of shapes
	opCall                // another program on the same object; from = program
	opUnion               // span of children
	opIntersection        // span of children
	opExclusion           // from = base, to = minus
	opArrow               // span of hops
	opAll                 // span of hops
	opcodes
)

// rewrite is one node of a program. What its span means depends on op.
type rewrite struct {
	op opcode
	span
}

type form uint8

const (
	plain form = iota
	wildcard
	userset
)

// shape is one kind of subject that a relation accepts, with the traits that its tuples may
// have. Stored tuples with other traits are invisible.
type shape struct {
	id       store.ShapeID
	form     form
	typ      int32 // of the subject
	program  int32 // form userset: the program behind it, else -1
	bare     bool  // without caveat and expiry
	expiring bool  // without caveat, with expiry
	caveats  []trait
}

// trait is a caveat that tuples of a shape may have.
type trait struct {
	sym      store.Sym
	expiring bool
	caveat   *schema.CompiledCaveat
	name     string
}

// hop leads an arrow over the tuples of one shape of the tupleset to a program of the
// subject's type. The relation of a userset is ignored: arrows follow the object.
type hop struct {
	shape  int32
	target int32 // -1 = the type has no such relation
}

// Schema returns the schema that g was compiled from. Do not modify it.
func (g *Graph) Schema() *schema.Schema { return g.schema }

// ID returns a number that identifies the compiled schema in this process.
func (g *Graph) ID() uint64 { return g.id }

var graphCount atomic.Uint64

// eachPart calls yield for rewrite i and its parts, as often as they occur. If contrary is
// false, it leaves out the right sides of exclusions.
func (g *Graph) eachPart(i int32, contrary bool, yield func(i int32, r rewrite)) {
	r := g.rewrites[i]
	yield(i, r)
	switch r.op {
	case opUnion, opIntersection:
		for _, k := range g.children[r.from:r.to] {
			g.eachPart(k, contrary, yield)
		}
	case opExclusion:
		g.eachPart(r.from, contrary, yield)
		if contrary {
			g.eachPart(r.to, contrary, yield)
		}
	}
}
