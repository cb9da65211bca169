package authz

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A SchemaComparison holds two schemas and their differences. Callers must not modify the schemas.
type SchemaComparison struct {
	// Old is the tenant's current schema, or an empty schema if it has none. New is the proposed schema.
	Old, New *schema.Schema
	Changes  []Change
	// Token is the consistency token of the view that Old was read from.
	Token string
}

// Compare compares the tenant's schema with source, and passes the result to the callback. Unlike Diff, it
// reads no tuples. The callback must not retain the new schema, whose memory is reserved only until the
// callback returns.
func (s Schemas) Compare(ctx context.Context, source string, c Consistency, visit func(*SchemaComparison) error) error {
	tn := s.tenant
	v, err := tn.view(ctx, c)
	if err != nil {
		return err
	}

	comparison := &SchemaComparison{Old: &schema.Schema{}, Token: tn.log.token(v)}
	if _, _, hasSchema := v.Record(store.SchemaRecord); hasSchema {
		current, _, err := tn.graphOf(ctx, v)
		if err != nil {
			return err
		}
		comparison.Old = current.Schema()
	}

	compiled, err := tn.service.compiler.compileCandidate(ctx, source, Constraints{})
	if err != nil {
		return err
	}
	defer compiled.release()
	comparison.New = compiled.graph.Schema()

	t := &task{scheduler: tn.service.scheduler}
	comparison.Changes, err = schema.Diff(t.pauser(ctx), comparison.Old, comparison.New)
	t.release()
	if err != nil {
		return contextError(err)
	}
	return visit(comparison)
}

// Inputs returns the relations and permissions from which a permission is computed. See schema.Dependencies.Inputs.
// Errors have type *Error.
func (ev *Evaluator) Inputs(ctx context.Context, typ, permission string) ([]schema.Reference, error) {
	r, err := ev.relation(typ, permission)
	if err != nil {
		return nil, err
	}
	if r.Rewrite == nil {
		return nil, &Error{
			Reason:  apierr.InvalidField,
			Field:   "permission",
			Value:   permission,
			Message: fmt.Sprintf("%s#%s is not a permission", typ, permission),
			Fix:     "name a permission instead of a relation",
		}
	}
	return ev.references(ctx, (*schema.Dependencies).Inputs, typ, permission)
}

// Dependents returns the relations and permissions that depend on typ#name. If name is empty, it returns the
// ones that depend on subjects of the given type. Errors have type *Error.
func (ev *Evaluator) Dependents(ctx context.Context, typ, name string) ([]schema.Reference, error) {
	if name != "" || ev.Schema().Definition(typ) == nil {
		if _, err := ev.relation(typ, name); err != nil {
			return nil, err
		}
	}
	return ev.references(ctx, (*schema.Dependencies).Dependents, typ, name)
}

// relation returns a relation or permission of the schema, or the error for an unknown name.
func (ev *Evaluator) relation(typ, name string) (*schema.Relation, error) {
	d := ev.Schema().Definition(typ)
	if d == nil {
		return nil, unknownError(&schema.UnknownNameError{Field: "type", Value: typ, Hint: ev.Schema().SuggestType(typ)})
	}
	r := d.Relation(name)
	if r == nil {
		return nil, unknownError(&schema.UnknownNameError{Field: "relation", Value: name, Type: typ, Hint: ev.Schema().SuggestPublic(name, d)})
	}
	return r, nil
}

// A referenceSearch is the method Inputs or Dependents of schema.Dependencies.
type referenceSearch func(d *schema.Dependencies, pause schema.Pauser, typ, name string) ([]schema.Reference, error)

// references runs search on ev's schema, yielding to the scheduler periodically.
func (ev *Evaluator) references(ctx context.Context, search referenceSearch, typ, name string) ([]schema.Reference, error) {
	if err := prepareDependencies(ctx, ev.service.scheduler, ev.graph); err != nil {
		return nil, contextError(err)
	}
	t := &task{scheduler: ev.service.scheduler}
	defer t.release()
	found, err := search(ev.graph.Dependencies(), t.pauser(ctx), typ, name)
	if err != nil {
		return nil, contextError(err)
	}
	return found, nil
}
