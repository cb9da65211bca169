// Package schema implements pemba's schema language: it parses, validates, prints and
// compares schemas, and evaluates their caveats. Package graph compiles valid schemas.
package schema

import (
	"fmt"
	"slices"
)

// Pos is a position in a schema's text. Lines and columns count from 1, columns in
// runes. The zero Pos means that there is no text.
type Pos struct {
	Line, Col int
}

// Schema is a parsed schema in source order.
type Schema struct {
	Uses        []Use
	Definitions []*Definition
	Partials    []*Partial
	Caveats     []*Caveat
	Imports     []*Import
	Order       []Decl   // the four lists above in source order, for the printer
	Trailing    []string // comments after the last declaration
}

// IsOpenFGA reports whether s has "use openfga", which enables This, all names that tuples can
// have, and OpenFGA's rules for caveats.
func (s *Schema) IsOpenFGA() bool {
	return slices.ContainsFunc(s.Uses, func(u Use) bool { return u.Flag == "openfga" })
}

// Decl is a *Definition, a *Partial, a *Caveat or an *Import.
type Decl interface{ declName() string }

// Use is a "use flag" directive.
type Use struct {
	Flag string
	Doc  []string
	Pos  Pos
}

// Definition is an object type with its relations and permissions.
type Definition struct {
	Name      string
	Relations []*Relation // relations and permissions in source order, including those of partials
	Members   []Member    // source form, if it includes partials, else nil
	Doc       []string    // comments before the definition, as written ("// x", "/** x */")
	Trailing  []string    // comments before the closing brace
	Pos       Pos         // of the name
}

// Partial is a list of relations and permissions that definitions can include. Its
// fields have the same meaning as in Definition. Definitions share the Relations of
// the partials that they include.
type Partial struct {
	Name          string
	Relations     []*Relation
	Members       []Member
	Doc, Trailing []string
	Pos           Pos
}

// Member is a line of a definition or a partial: a Relation or a Spread.
type Member struct {
	Relation *Relation
	Spread   *Spread
}

// Spread includes the relations and permissions of a partial: "...name".
type Spread struct {
	Partial string
	Doc     []string
	Pos     Pos // of the name
}

// Relation is a relation (Types set) or a permission (Rewrite set) of a
// definition. Under "use openfga", a relation may have both: then the
// Rewrite contains a This where the direct subjects count.
type Relation struct {
	Name     string
	Types    []TypeRestriction
	Expected []TypeName // types that the permission declares to reach, nil = no annotation
	Rewrite  Expr
	Doc      []string
	Pos      Pos // of the name
}

// TypeName is a type in a permission's annotation.
type TypeName struct {
	Name string
	Pos  Pos
}

// IsPermission reports whether r is computed, not stored.
func (r *Relation) IsPermission() bool { return r.Rewrite != nil && len(r.Types) == 0 }

// Expr returns the rewrite of r, or This if it has none.
func (r *Relation) Expr() Expr {
	if r.Rewrite == nil {
		return &This{}
	}
	return r.Rewrite
}

// TypeRestriction is one kind of subject that a relation accepts:
// type, type#relation or type:*, with an optional caveat and expiry.
type TypeRestriction struct {
	Type       string
	Relation   string // "" = a plain subject
	Wildcard   bool
	Caveat     string // "" = the tuple must not have a caveat
	Expiration bool   // whether the tuple must have an expiry; false = it must not
	Pos        Pos    // of the type

	RelationPos, CaveatPos Pos
}

// Expr is a node of a permission's rewrite: *Ref, *Arrow, *Nil, *Self, *This,
// *Union, *Intersection or *Exclusion.
type Expr interface{ Position() Pos }

// Ref names a relation or permission of the same object.
type Ref struct {
	Name string
	Pos  Pos
}

// Arrow evaluates Target on each object that is a subject of Tupleset:
// tupleset->target or tupleset.any(target). With All, there must be at least one
// such object and all must grant it: tupleset.all(target).
type Arrow struct {
	Tupleset, Target string
	All              bool
	Any              bool // written as .any(), same meaning as "->"; kept for the printer
	Pos              Pos
	TargetPos        Pos
}

// Nil grants no subject.
type Nil struct{ Pos Pos }

// Self grants the object itself as a subject.
type Self struct{ Pos Pos }

// This is the set of direct subjects of the enclosing relation. It is written "_this".
type This struct{ Pos Pos }

// Union grants the subjects that any child grants. It has at least two children.
//
// Grouped, here and below, says that the expression is an operand of another
// operator and was written in parentheses, even if unnecessary.
type Union struct {
	Children []Expr
	Grouped  bool
	Pos      Pos
}

// Intersection grants the subjects that all children grant. It has at least two
// children.
type Intersection struct {
	Children []Expr
	Grouped  bool
	Pos      Pos
}

// Exclusion grants the subjects that Base grants and Minus does not.
type Exclusion struct {
	Base, Minus Expr
	Grouped     bool
	Pos         Pos
}

// Caveat is a named CEL condition with typed parameters.
type Caveat struct {
	Name    string
	Params  []Param
	Body    string // the CEL source between the braces, trimmed
	Doc     []string
	Pos     Pos // of the name
	BodyPos Pos

	// OpenFGA is set under "use openfga": the expression has OpenFGA's functions and types, and
	// needs an argument for every parameter.
	OpenFGA bool
}

// Param is a parameter of a caveat.
type Param struct {
	Name string
	Type ParamType
	Pos  Pos
}

// ParamType is a caveat parameter's type: int, uint, bool, string, double,
// bytes, duration, timestamp, ipaddress, any, or list<T> and map<T> with Elem
// set (map keys are strings).
type ParamType struct {
	Name string
	Elem *ParamType
	Pos  Pos
}

// Children returns the operands of an operator, nil for all other expressions and for nil.
func Children(e Expr) []Expr {
	switch e := e.(type) {
	case nil, *Ref, *Arrow, *Nil, *Self, *This:
		return nil
	case *Union:
		return e.Children
	case *Intersection:
		return e.Children
	case *Exclusion:
		return []Expr{e.Base, e.Minus}
	}
	panic(unhandled(e))
}

// unhandled is the panic of a switch that lacks a kind of expression. Silence would turn it
// into "no subject".
func unhandled(e Expr) string { return fmt.Sprintf("schema: a switch does not handle %T", e) }

func (d *Definition) declName() string { return d.Name }
func (p *Partial) declName() string    { return p.Name }
func (c *Caveat) declName() string     { return c.Name }

func (e *Ref) Position() Pos          { return e.Pos }
func (e *Arrow) Position() Pos        { return e.Pos }
func (e *Nil) Position() Pos          { return e.Pos }
func (e *Self) Position() Pos         { return e.Pos }
func (e *This) Position() Pos         { return e.Pos }
func (e *Union) Position() Pos        { return e.Pos }
func (e *Intersection) Position() Pos { return e.Pos }
func (e *Exclusion) Position() Pos    { return e.Pos }
