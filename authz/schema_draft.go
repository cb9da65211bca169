package authz

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/schema"
)

// A Draft describes the text of a schema for display in an editor.
type Draft struct {
	// Errors is nil if the schema is valid.
	Errors   schema.Errors
	Warnings []Warning
	// Formatted is the schema in canonical layout. It is empty after a syntax error.
	Formatted string
	// Schema is the parsed schema. It is nil if the schema is invalid or too large to display (see
	// maxDraftBytes).
	Schema *ParsedSchema
	// Caveats holds the names of the caveats, if the schema is valid.
	Caveats []string
}

// ValidateSchema checks the text of a schema independently of any tenant. Problems in the text are reported
// in Draft.Errors, not as an error.
func (s *Service) ValidateSchema(ctx context.Context, source string) (*Draft, error) {
	var d *Draft
	reserved, err := s.compiler.withDraftMemory(ctx, s.opts.MaxSchemaMemory, func(pause schema.Pauser, reserve reserveFunc) (err error) {
		d, err = describeDraft(ctx, pause, reserve, source)
		return err
	})
	if err != nil {
		return nil, err
	}
	reserved.Release()
	return d, nil
}

// describeDraft implements ValidateSchema. It fails only if one of its callbacks fails or ctx ends.
func describeDraft(ctx context.Context, pause schema.Pauser, reserve reserveFunc, source string) (*Draft, error) {
	d := &Draft{}
	ast, _, err := parse(pause, reserve, source, schema.MaxSourceLen)
	if err == nil {
		d.Warnings, err = pause.Validate(ast)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		d.Formatted = schema.Print(ast)
	}
	if errors.As(err, &d.Errors) {
		return d, nil
	}
	if err != nil {
		return nil, err
	}

	if fitsInDraft(ast.Definitions) {
		d.Schema = ast
	}
	for _, c := range ast.Caveats {
		d.Caveats = append(d.Caveats, c.Name)
	}
	return d, nil
}

// maxDraftBytes limits the size of the parsed schema that is sent to an editor. Limiting the source text is
// not enough, because partials can expand a schema to a hundred times its size.
const maxDraftBytes = 1 << 20

// fitsInDraft reports whether the description of the types fits in maxDraftBytes.
func fitsInDraft(types []*schema.Definition) bool {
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

// Expression returns the source text of r's expression, or "" if r is a plain relation without one.
func Expression(r *schema.Relation) string {
	if r.Rewrite == nil {
		return ""
	}
	return schema.PrintExpr(r.Rewrite)
}
