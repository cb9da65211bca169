package authz

import (
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// WriteSchemaRequest replaces a tenant's schema.
type WriteSchemaRequest struct {
	Tenant string
	Source string // text in the schema language
	// IfUnchangedSince is a token. The write fails if the schema has changed after
	// it. "" = no condition.
	IfUnchangedSince string
	// SkipUnchanged writes nothing if the schema in force has this text. It is for programs that
	// write their schema at each start.
	SkipUnchanged bool
}

// Warning is a possible mistake in a valid schema.
type Warning struct {
	Name         string // identifier of the kind of warning, stable
	Message      string
	Line, Column int
}

func warningsOf(found []schema.Warning) []Warning {
	var out []Warning
	for _, w := range found {
		location := w.Type
		if w.Permission != "" {
			location += "#" + w.Permission
		}
		out = append(out, Warning{w.Name, fmt.Sprintf("%s: %s", location, w.Message), w.Pos.Line, w.Pos.Col})
	}
	return out
}

// WriteSchema replaces the schema. It fails if the new schema does not allow all
// stored tuples and their contexts. It deletes expired tuples that it does not allow.
func (s *Service) WriteSchema(ctx context.Context, by Caller, r WriteSchemaRequest) (token string, warnings []Warning, err error) {
	name, err := s.tenantName(ctx, r.Tenant)
	if err != nil {
		return "", nil, err
	}
	next, found, err := s.compileStandalone(ctx, r.Source, schema.MaxSource)
	if err != nil {
		return "", nil, err
	}
	warnings = warningsOf(found)
	var caughtUp, raced bool
	for range maxRevalidations {
		if r.SkipUnchanged {
			if source, token, err := s.ReadSchema(ctx, name, Consistency{Mode: Latest}); err == nil && source == r.Source {
				return token, warnings, nil
			}
		}
		seen := s.node.Store().Revision()
		c, err := s.schemaCommand(ctx, name, by, &r, next)
		if err == errDeletedExpired {
			raced = true
			continue
		}
		if err != nil {
			if caughtUp {
				return "", nil, err
			}
			if caughtUp, err = s.mayRevalidate(ctx, seen, err); caughtUp {
				continue
			}
			return "", nil, err
		}
		out, err := s.replicate(ctx, c)
		if err != nil {
			e := proposeError(err)
			if e.Reason == apierr.TooLarge {
				e.Field = "schema"
			}
			return "", nil, e
		}
		switch {
		case out.Code == store.OK:
			return s.tokenAt(c.Incarnation, out.Revision), warnings, nil
		case out.Code == store.CodePrecondition && !isRace(out, &c) && r.IfUnchangedSince != "":
			return "", nil, &Error{Reason: apierr.SchemaChanged, Field: "if_unchanged_since", Value: r.IfUnchangedSince,
				Message: "the schema has changed since: " + out.Detail, Fix: "read it again and merge your changes"}
		case !isRace(out, &c) && out.Code != store.CodeSchemaChanged && out.Code != store.CodePrecondition && out.Code != store.CodeTenantIncarnation:
			return "", nil, outcomeError(out, &c)
		}
		if err := s.node.Wait(ctx, out.Revision); err != nil {
			return "", nil, nodeError(err)
		}
		raced = isRace(out, &c)
	}
	e := schemaBusy()
	if raced {
		e.Message, e.Fix = "tuples that the new schema affects keep being written", "pause these writes, or add a caveat with another name instead of changing one"
	}
	return "", nil, e
}

// isRace reports whether a schema command has failed because of tuples that may have been
// written since the search for orphans.
func isRace(o store.Outcome, c *store.Command) bool {
	return o.Code == store.CodeShapeInUse ||
		(o.Code == store.CodePrecondition || o.Code == store.CodeHorizon) && c.Preconditions[o.Index].Kind == store.PreParamsUnwritten
}

// errDeletedExpired says that schemaCommand must be called again.
var errDeletedExpired = errors.New("expired tuples were deleted")

// schemaCommand returns a command that replaces this node's current schema, on the
// condition that no tuples are stored that the new one does not allow.
func (s *Service) schemaCommand(ctx context.Context, tenant string, by Caller, r *WriteSchemaRequest, next *graph.Graph) (store.Command, error) {
	c := store.Command{
		Kind: store.KindWrite, Tenant: tenant, Actor: by.Name, Address: by.Address,
		Records: []store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(r.Source)}},
	}
	v, err := s.latestView(tenant)
	if err != nil {
		return c, err
	}
	if isStore(v) {
		return c, tenantHasModels(tenant)
	}
	if err := s.checkTenantLimit(&c, true); err != nil {
		return c, err
	}
	c.Incarnation = v.Incarnation()
	_, _, written := v.Record(store.SchemaRecord)
	since := v.Revision()
	if r.IfUnchangedSince != "" {
		if since, err = s.since(ctx, tenant, r.IfUnchangedSince, "if_unchanged_since"); err != nil {
			return c, err
		}
	}
	if !written || r.IfUnchangedSince != "" { // concurrent writes of the first schema must not overwrite each other
		c.Preconditions = []store.Precondition{{Kind: store.PreRecordUnchanged, Record: store.SchemaRecord, Since: since}}
	}
	if !written {
		return c, nil
	}
	old, rev, err := s.graphOf(ctx, v)
	if err != nil {
		return c, err
	}
	if c.SchemaRevision = rev; rev > since {
		return c, nil // the precondition fails, and the caller must hear of that first
	}
	change := schemaChangeOf(old, next)
	change.require(&c, v.Revision())
	hadExpired, err := s.clearOrphans(ctx, by, v, change)
	if err == nil && hadExpired {
		err = errDeletedExpired
	}
	return c, err
}
