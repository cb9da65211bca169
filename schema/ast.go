// Package schema implements pemba's schema language. It parses, validates, prints and compares schemas, and
// evaluates their caveats. It needs no server. This package is not part of the supported API and may change in
// any version.
//
// [Parse] checks the syntax and returns a syntax tree, and [Validate] then checks names and types. Both
// report errors as [Errors], with line and column. [Print] formats a schema, [Diff] compares two schemas, and
// [CompileCaveat] prepares a caveat for evaluation.
//
// No function in this package modifies a [Schema] that it is given, so a Schema is safe for concurrent use as
// long as the caller does not modify it either.
package schema

import (
	"fmt"
	"slices"
)

// Pos is a position in a schema's text. Lines and columns count from 1, and columns count runes. The
// zero Pos marks a node that was built by a program and has no source text.
type Pos struct {
	Line, Column int
}

// Schema is the syntax tree of a schema. Each list is in source order.
type Schema struct {
	Uses        []Use
	Definitions []*Definition
	Partials    []*Partial
	Caveats     []*Caveat
	Imports     []*Import
	// Order holds all definitions, partials, caveats and imports in source order, for the printer.
	Order []Decl
	// Trailing holds the comments after the last declaration.
	Trailing []string
}

// IsOpenFGA reports whether s has the directive "use openfga". That directive enables the expression "_this"
// (see [This]), allows any name that is valid in a tuple, and selects OpenFGA's rules for caveats.
func (s *Schema) IsOpenFGA() bool { return s.uses("openfga") }

func (s *Schema) uses(flag string) bool {
	return slices.ContainsFunc(s.Uses, func(u Use) bool { return u.Flag == flag })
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
	Name string
	// Relations holds the relations and permissions in source order, with partials expanded.
	Relations []*Relation
	// Members holds the lines of the definition as written, before partials are expanded. It is nil if the
	// definition includes no partial.
	Members []Member
	// Doc holds the comments before the definition, including their markers, as in "// x".
	Doc []string
	// Trailing holds the comments before the closing brace.
	Trailing []string
	// Pos is the position of the name.
	Pos Pos
}

// Partial is a list of relations and permissions that definitions can include. Its
// fields have the same meaning as in Definition. Definitions share the Relations of
// the partials that they include.
type Partial Definition

// Member is one line of a definition or a partial. Exactly one of its fields is set.
type Member struct {
	Relation *Relation
	Spread   *Spread
}

// Spread is a line of the form "...name", which includes the relations and permissions of a partial.
type Spread struct {
	Partial string
	Doc     []string
	Pos     Pos // the position of the name
}

// Relation is a relation or a permission in a definition. A relation lists its subject types in Types. A
// permission is computed from the expression in Rewrite.
//
// Under "use openfga", both fields may be set. The expression then contains a [This] node, which stands for
// the relation's stored tuples.
type Relation struct {
	Name  string
	Types []TypeRestriction
	// TypeAnnotation lists the types in a permission's annotation, as in "permission view: user = ...". It
	// is nil if there is no annotation.
	TypeAnnotation []TypeName
	Rewrite        Expr
	Doc            []string
	Pos            Pos // the position of the name
}

// TypeName is a type in a permission's annotation.
type TypeName struct {
	Name string
	Pos  Pos
}

// IsPermission reports whether r is computed, not stored.
func (r *Relation) IsPermission() bool { return r.Rewrite != nil && len(r.Types) == 0 }

// Expr returns the expression that defines r. If r has no Rewrite, the result is a [This] node.
func (r *Relation) Expr() Expr {
	if r.Rewrite == nil {
		return &This{}
	}
	return r.Rewrite
}

// TypeRestriction is one kind of subject that a relation accepts: type, type#relation or type:*, with an
// optional caveat and expiry.
type TypeRestriction struct {
	Type string
	// Relation is the relation of a userset. It is empty for a plain subject.
	Relation string
	Wildcard bool
	// Caveat is the caveat that the tuple must have. If it is empty, the tuple must have none.
	Caveat string
	// Expiration is true if the tuple must have an expiry. If it is false, the tuple must have none.
	Expiration bool

	// Pos, RelationPos and CaveatPos are the positions of the type, the relation and the caveat.
	Pos                    Pos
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

// Arrow is the expression tupleset->target, which can also be written tupleset.any(target). It follows a
// relation to other objects, such as a document's parent folders, and evaluates the target on each of them. A
// subject has access if any of those objects grants it.
type Arrow struct {
	Tupleset string
	// Target names the relation or permission to evaluate. For a chain such as a->b->c, it is "b->c", which
	// is the name of a helper permission that [Lower] adds.
	Target string
	// All is true if the arrow was written as tupleset.all(target). Every related object must then grant
	// access to the subject, and there must be at least one such object.
	All bool
	// Any is true if the arrow was written as .any() instead of "->". Both mean the same, so only the printer
	// uses this field.
	Any       bool
	Pos       Pos
	TargetPos Pos
	// ChainPos holds the positions of the third and later names of a chain.
	ChainPos []Pos
}

// Nil is the expression "nil", which grants no subject.
type Nil struct{ Pos Pos }

// Self is the expression "self", which grants the object itself as a subject.
type Self struct{ Pos Pos }

// This is the expression "_this", which grants the subjects in the enclosing relation's own tuples.
type This struct{ Pos Pos }

// Union is the expression "a + b". It grants the subjects that any child grants, and has at least two
// children.
//
// In Union, Intersection and Exclusion, Grouped is true if the expression is an operand of another operator
// and was written in parentheses, whether or not they were needed.
type Union struct {
	Children []Expr
	Grouped  bool
	Pos      Pos
}

// Intersection is the expression "a & b". It grants the subjects that all children grant, and has at least
// two children.
type Intersection struct {
	Children []Expr
	Grouped  bool
	Pos      Pos
}

// Exclusion is the expression "a - b". It grants the subjects that Base grants and Subtract does not.
type Exclusion struct {
	Base, Subtract Expr
	Grouped        bool
	Pos            Pos
}

// Caveat is a named CEL condition with typed parameters.
type Caveat struct {
	Name    string
	Params  []Param
	Body    string // the CEL source between the braces, trimmed
	Doc     []string
	Pos     Pos // the position of the name
	BodyPos Pos

	// OpenFGA is true if the schema has "use openfga". The expression then uses OpenFGA's functions and
	// types, and cannot be evaluated unless all parameters have values.
	OpenFGA bool
}

// Param is a parameter of a caveat.
type Param struct {
	Name string
	Type ParamType
	Pos  Pos
}

// ParamType is the type of a caveat's parameter. Name is int, uint, bool, string, double, bytes,
// duration, timestamp, ipaddress, any, list or map. For list and map, Elem is the type of the elements.
// The keys of a map are always strings.
type ParamType struct {
	Name string
	Elem *ParamType
	Pos  Pos
}

// Children returns the operands of a union, intersection or exclusion. It returns nil for any other
// expression, and if e is nil.
func Children(e Expr) []Expr {
	switch e := e.(type) {
	case nil, *Ref, *Arrow, *Nil, *Self, *This:
		return nil
	case *Union:
		return e.Children
	case *Intersection:
		return e.Children
	case *Exclusion:
		return []Expr{e.Base, e.Subtract}
	}
	panic(unhandled(e))
}

// unhandled returns the panic message for a type switch that has no case for e. Silently ignoring an
// expression would give wrong results, as if it granted nothing.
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
