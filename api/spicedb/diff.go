package spicedb

import (
	"context"
	"slices"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/schema"
)

// DiffSchema returns what would change if the request's schema replaced the current schema.
func (s *schemaServer) DiffSchema(ctx context.Context, r *v1.DiffSchemaRequest) (*v1.DiffSchemaResponse, error) {
	tenantName, consistency, err := s.tenantAndConsistency(ctx, r.GetConsistency())
	if err != nil {
		return nil, err
	}

	reply := &v1.DiffSchemaResponse{}
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return nil, err
	}

	err = tenant.Schemas().Compare(ctx, r.GetComparisonSchema(), consistency, func(c *authz.SchemaComparison) error {
		reply.ReadAt = &v1.ZedToken{Token: c.Token}
		bytes := 0
		for _, change := range c.Changes {
			for _, diff := range diffsOf(c.Old, c.New, change) {
				// Each subject type difference includes a copy of its relation, so the response can be far
				// larger than the schemas.
				bytes += diff.SizeVT() + elementOverhead
				if bytes > maxMessageBytes {
					return responseTooLarge("the list of differences", `use "pemba schema diff"`)
				}
				reply.Diffs = append(reply.Diffs, diff)
			}
			if err := authz.Yield(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// diffsOf describes a change in SpiceDB's terms. The result has at least one element.
func diffsOf(before, after *schema.Schema, c schema.Change) []*v1.ReflectionSchemaDiff {
	switch {
	case c.Decl == schema.DeclCaveat:
		return caveatDiffs(caveatIn(before, c.Name), caveatIn(after, c.Name))
	case c.Decl != schema.DeclDefinition:
		return memberDiffs(c.Type, before.Definition(c.Type).Relation(c.Name), after.Definition(c.Type).Relation(c.Name))
	case c.Kind == schema.Added:
		return []*v1.ReflectionSchemaDiff{{Diff: &v1.ReflectionSchemaDiff_DefinitionAdded{DefinitionAdded: reflectDefinition(after.Definition(c.Type), nil)}}}
	}
	return []*v1.ReflectionSchemaDiff{{Diff: &v1.ReflectionSchemaDiff_DefinitionRemoved{DefinitionRemoved: reflectDefinition(before.Definition(c.Type), nil)}}}
}

// memberDiffs describes how a relation or permission has changed. The old version is nil for an addition, and
// the new version is nil for a removal.
func memberDiffs(typ string, before, after *schema.Relation) (diffs []*v1.ReflectionSchemaDiff) {
	if before == nil || after == nil || before.IsPermission() != after.IsPermission() {
		if before != nil {
			diffs = append(diffs, memberRemoved(typ, before))
		}
		if after != nil {
			diffs = append(diffs, memberAdded(typ, after))
		}
		return diffs
	}
	relation := reflectRelation(typ, after)
	for _, added := range reflectTypes(schema.TypesOnlyIn(after, before)) {
		change := &v1.ReflectionRelationSubjectTypeChange{Relation: relation, ChangedSubjectType: added}
		diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_RelationSubjectTypeAdded{RelationSubjectTypeAdded: change}})
	}
	for _, removed := range reflectTypes(schema.TypesOnlyIn(before, after)) {
		change := &v1.ReflectionRelationSubjectTypeChange{Relation: relation, ChangedSubjectType: removed}
		diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_RelationSubjectTypeRemoved{RelationSubjectTypeRemoved: change}})
	}
	// In an OpenFGA model, a relation can have an expression too. SpiceDB has no diff kind for that, so
	// report it as a permission change.
	if len(diffs) == 0 || authz.Expression(before) != authz.Expression(after) {
		diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_PermissionExprChanged{PermissionExprChanged: reflectPermission(typ, after)}})
	}
	return diffs
}

func memberAdded(typ string, r *schema.Relation) *v1.ReflectionSchemaDiff {
	if r.IsPermission() {
		return &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_PermissionAdded{PermissionAdded: reflectPermission(typ, r)}}
	}
	return &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_RelationAdded{RelationAdded: reflectRelation(typ, r)}}
}

func memberRemoved(typ string, r *schema.Relation) *v1.ReflectionSchemaDiff {
	if r.IsPermission() {
		return &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_PermissionRemoved{PermissionRemoved: reflectPermission(typ, r)}}
	}
	return &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_RelationRemoved{RelationRemoved: reflectRelation(typ, r)}}
}

// caveatIn returns the caveat with the given name, or nil.
func caveatIn(s *schema.Schema, name string) *schema.Caveat {
	i := slices.IndexFunc(s.Caveats, func(c *schema.Caveat) bool { return c.Name == name })
	if i < 0 {
		return nil
	}
	return s.Caveats[i]
}

// caveatDiffs describes how a caveat has changed. The old version is nil for an addition, and the new version
// is nil for a removal.
func caveatDiffs(before, after *schema.Caveat) (diffs []*v1.ReflectionSchemaDiff) {
	switch {
	case before == nil:
		return []*v1.ReflectionSchemaDiff{{Diff: &v1.ReflectionSchemaDiff_CaveatAdded{CaveatAdded: reflectCaveat(after)}}}
	case after == nil:
		return []*v1.ReflectionSchemaDiff{{Diff: &v1.ReflectionSchemaDiff_CaveatRemoved{CaveatRemoved: reflectCaveat(before)}}}
	}

	old, current := reflectCaveat(before), reflectCaveat(after)
	// unmatched maps the name of each old parameter to its type. Entries are deleted as they are found in the
	// new version.
	unmatched := map[string]string{}
	for _, p := range old.Parameters {
		unmatched[p.Name] = p.Type
	}

	for _, p := range current.Parameters {
		oldType, existed := unmatched[p.Name]
		delete(unmatched, p.Name)
		if !existed {
			diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_CaveatParameterAdded{CaveatParameterAdded: p}})
		} else if oldType != p.Type {
			change := &v1.ReflectionCaveatParameterTypeChange{Parameter: p, PreviousType: oldType}
			diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_CaveatParameterTypeChanged{CaveatParameterTypeChanged: change}})
		}
	}

	for _, p := range old.Parameters {
		if _, isRemoved := unmatched[p.Name]; isRemoved {
			diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_CaveatParameterRemoved{CaveatParameterRemoved: p}})
		}
	}

	if !before.HasSameBody(after) {
		diffs = append(diffs, &v1.ReflectionSchemaDiff{Diff: &v1.ReflectionSchemaDiff_CaveatExprChanged{CaveatExprChanged: current}})
	}
	return diffs
}
