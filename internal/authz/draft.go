package authz

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/schema"
)

// A Draft is what an editor shows about the text of a schema.
type Draft struct {
	Errors    schema.Errors // nil = it is valid
	Warnings  []Warning
	Formatted string        // "" after a syntax error
	Types     []*Definition // if it is valid, and at most maxDraftBytes
	Caveats   []string      // names, if it is valid
}

// ValidateSchema checks the text of a schema by itself. Mistakes in it are no error.
func (s *Service) ValidateSchema(ctx context.Context, source string) (*Draft, error) {
	t, err := s.acquireSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer t.release()
	d := &Draft{}
	ast, err := schema.Parse(source)
	if err == nil {
		var found []schema.Warning
		found, err = schema.Validate(ast)
		d.Formatted, d.Warnings = schema.Print(ast), warningsOf(found)
	}
	if errors.As(err, &d.Errors) {
		return d, nil
	} else if err != nil {
		return nil, internal(err)
	}
	if isSmall(ast.Definitions) {
		d.Types = ast.Definitions
	}
	for _, c := range ast.Caveats {
		d.Caveats = append(d.Caveats, c.Name)
	}
	return d, nil
}

// maxDraftBytes bounds the description of a draft. Partials let a short text declare a hundred times
// as much.
const maxDraftBytes = 1 << 20

func isSmall(types []*Definition) bool {
	size := 0
	for _, d := range types {
		for _, r := range d.Relations {
			size += len(r.Name) + len(Expression(r))
			for _, t := range r.Types {
				size += len(t.Type) + len(t.Relation) + len(t.Caveat)
			}
			if size > maxDraftBytes {
				return false
			}
		}
	}
	return true
}

// Expression returns the text of how a relation or permission is computed; "" = only from its tuples.
func Expression(r *schema.Relation) string {
	if r.Rewrite == nil {
		return ""
	}
	return schema.PrintExpr(r.Rewrite)
}
