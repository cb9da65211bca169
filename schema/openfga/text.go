// Package openfga translates OpenFGA authorization models to pemba's schema language. It rejects the
// same models as OpenFGA does.
// This package is not part of the supported API and may change in any version.
package openfga

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// Text returns the schema text for m, or an error that says why m is invalid. Equal models get equal
// texts. The ID of the model and its module metadata do not affect the text.
//
// Text does not compile the expressions of conditions, because that can take seconds. The caller must
// pass the text to schema.Validate to find errors in them.
func Text(m *openfgav1.AuthorizationModel) (string, error) { return TextWithPauses(pace.Never, m) }

// TextWithPauses is like Text, but calls the pause function regularly (see schema.Pauser). If that function
// fails, TextWithPauses returns its error, possibly wrapped.
func TextWithPauses(pause schema.Pauser, m *openfgav1.AuthorizationModel) (string, error) {
	var s *schema.Schema
	err := pace.Run(pause, func(pacer *pace.Pacer) (err error) {
		s, err = translate(pacer, m)
		return err
	})
	if err != nil {
		return "", err
	}
	text := schema.Print(s)
	// Parse the generated text, to verify that no name or expression in the model has injected extra syntax.
	parsed, err := pause.Parse(text, schema.MaxSourceLen)
	if err != nil {
		return "", fmt.Errorf("the model cannot be written as a schema: %w", err)
	}
	if !slices.EqualFunc(s.Definitions, parsed.Definitions, sameDefinition) || !slices.EqualFunc(s.Caveats, parsed.Caveats, sameCaveat) {
		return "", errors.New("the model cannot be written as a schema: its text would declare something else")
	}
	return text, nil
}

func sameDefinition(a, b *schema.Definition) bool {
	return a.Name == b.Name && slices.EqualFunc(a.Relations, b.Relations, sameRelation)
}

func sameRelation(a, b *schema.Relation) bool {
	if a.Name != b.Name || fmt.Sprint(a.Types) != fmt.Sprint(b.Types) {
		return false
	}
	if a.Rewrite == nil || b.Rewrite == nil {
		return a.Rewrite == nil && b.Rewrite == nil
	}
	return schema.PrintExpr(a.Rewrite) == schema.PrintExpr(b.Rewrite)
}

func sameCaveat(a, b *schema.Caveat) bool {
	return a.Name == b.Name && a.Body == b.Body && slices.EqualFunc(a.Params, b.Params, func(a, b schema.Param) bool {
		return a.Name == b.Name && a.Type.String() == b.Type.String()
	})
}

// translate validates m and returns its syntax tree.
func translate(pacer *pace.Pacer, m *openfgav1.AuthorizationModel) (*schema.Schema, error) {
	if v := m.GetSchemaVersion(); v != "1.1" && v != "1.2" {
		return nil, fmt.Errorf("invalid schema version %s; use 1.1 or 1.2", schema.QuoteWord(v))
	}
	types, err := validate(pacer, m)
	if err != nil {
		return nil, err
	}

	s := &schema.Schema{Uses: []schema.Use{{Flag: "openfga"}}}
	for _, t := range types {
		d := &schema.Definition{Name: t.name}
		for _, r := range t.sorted {
			out := &schema.Relation{Name: r.name, Types: r.restrictions}
			if !r.isDirect() {
				out.Rewrite = expr(r.rewrite)
			}
			d.Relations = append(d.Relations, out)
		}
		s.Definitions = append(s.Definitions, d)
		s.Order = append(s.Order, d)
	}

	for _, name := range slices.Sorted(maps.Keys(m.GetConditions())) {
		c, err := caveat(name, m.GetConditions()[name])
		if err != nil {
			return nil, fmt.Errorf("condition %s: %w", schema.QuoteWord(name), err)
		}
		s.Caveats = append(s.Caveats, c)
		s.Order = append(s.Order, c)
	}
	return s, nil
}

// expr converts a validated rewrite to the expression that the schema parser would return for it.
// Nested unions and nested intersections are flattened, and an operator with a single operand is
// replaced by that operand. Other nested operators are marked as parenthesized where necessary.
func expr(u *openfgav1.Userset) schema.Expr {
	var children []schema.Expr
	for _, child := range operands(u) {
		e := expr(child)
		switch e := e.(type) {
		case *schema.Union:
			e.Grouped = true
			if u.GetUnion() != nil {
				children = append(children, e.Children...)
				continue
			}
		case *schema.Intersection:
			e.Grouped = true
			if u.GetIntersection() != nil {
				children = append(children, e.Children...)
				continue
			}
		case *schema.Exclusion:
			e.Grouped = u.GetDifference() == nil
		}
		children = append(children, e)
	}
	if len(children) == 1 {
		return children[0]
	}

	switch u.GetUserset().(type) {
	case *openfgav1.Userset_This:
		return &schema.This{}
	case *openfgav1.Userset_ComputedUserset:
		return &schema.Ref{Name: u.GetComputedUserset().GetRelation()}
	case *openfgav1.Userset_TupleToUserset:
		tupleset, target := arrow(u)
		return &schema.Arrow{Tupleset: tupleset, Target: target}
	case *openfgav1.Userset_Union:
		return &schema.Union{Children: children}
	case *openfgav1.Userset_Intersection:
		return &schema.Intersection{Children: children}
	}
	return &schema.Exclusion{Base: children[0], Subtract: children[1]}
}

// operands returns the operands of u if u is a union, an intersection or a difference, and otherwise nil.
func operands(u *openfgav1.Userset) []*openfgav1.Userset {
	if d := u.GetDifference(); d != nil {
		return []*openfgav1.Userset{d.GetBase(), d.GetSubtract()}
	}
	if union := u.GetUnion(); union != nil {
		return union.GetChild()
	}
	return u.GetIntersection().GetChild()
}

// arrow returns the two relation names of a rewrite of the form "target from tupleset".
func arrow(u *openfgav1.Userset) (tupleset, target string) {
	return u.GetTupleToUserset().GetTupleset().GetRelation(), u.GetTupleToUserset().GetComputedUserset().GetRelation()
}

// caveat validates a condition and converts it to a caveat. The name is the condition's key in the model.
func caveat(name string, c *openfgav1.Condition) (*schema.Caveat, error) {
	if name != c.GetName() {
		return nil, fmt.Errorf("its key differs from its name %s", schema.QuoteWord(c.GetName()))
	}
	if !tuple.ValidType(name) {
		return nil, errName
	}
	out := &schema.Caveat{Name: name, Body: strings.Trim(c.GetExpression(), " \t\r\n"), OpenFGA: true}
	for _, param := range slices.Sorted(maps.Keys(c.GetParameters())) {
		t, err := paramType(c.GetParameters()[param])
		if !tuple.ValidName(param) {
			err = errName
		}
		if err != nil {
			return nil, fmt.Errorf("parameter %s: %w", schema.QuoteWord(param), err)
		}
		out.Params = append(out.Params, schema.Param{Name: param, Type: *t})
	}
	return out, nil
}

// paramType converts the type of a condition parameter. OpenFGA and pemba use the same type names.
func paramType(t *openfgav1.ConditionParamTypeRef) (*schema.ParamType, error) {
	name, isKnown := strings.CutPrefix(strings.ToLower(t.GetTypeName().String()), "type_name_")
	if !isKnown || t.GetTypeName() == openfgav1.ConditionParamTypeRef_TYPE_NAME_UNSPECIFIED {
		return nil, fmt.Errorf("unknown type %s", t.GetTypeName())
	}
	wantGenerics := 0
	if name == "list" || name == "map" {
		wantGenerics = 1
	}
	if len(t.GetGenericTypes()) != wantGenerics {
		return nil, fmt.Errorf("type %s requires %d generic types, not %d", name, wantGenerics, len(t.GetGenericTypes()))
	}
	if wantGenerics == 0 {
		return &schema.ParamType{Name: name}, nil
	}
	elem, err := paramType(t.GetGenericTypes()[0])
	return &schema.ParamType{Name: name, Elem: elem}, err
}
