package spicedb

import (
	"context"
	"slices"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
)

type schemaServer struct {
	v1.UnimplementedSchemaServiceServer
	base
}

// ReadSchema returns the latest schema. It always uses full consistency, because backup tools pass the
// response's token to their export. A stale token would produce a stale backup.
func (s *schemaServer) ReadSchema(ctx context.Context, _ *v1.ReadSchemaRequest) (*v1.ReadSchemaResponse, error) {
	tenant, err := s.open(ctx, s.begin(ctx))
	if err != nil {
		return nil, err
	}
	text, err := tenant.Schemas().Read(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return nil, schemaNotFound(err)
	}
	return &v1.ReadSchemaResponse{SchemaText: text.Source, ReadAt: &v1.ZedToken{Token: text.Token}}, nil
}

// schemaNotFound maps the error for a tenant without a schema to NOT_FOUND, which is what SpiceDB returns
// from schema reads. It returns other errors unchanged.
func schemaNotFound(err error) error {
	if e := domainError(err, apierr.SchemaNotFound); e != nil {
		return withMapping(e, noSchemaToRead)
	}
	return err
}

func (s *schemaServer) WriteSchema(ctx context.Context, r *v1.WriteSchemaRequest) (*v1.WriteSchemaResponse, error) {
	tenantName := s.begin(ctx)
	request := authz.WriteSchemaRequest{Source: r.GetSchema(), SkipUnchanged: true}
	if strings.TrimSpace(request.Source) == "" {
		return nil, invalid("schema", "the schema is empty", "write at least one definition")
	}
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return nil, err
	}
	token, _, err := tenant.Schemas().Write(ctx, guard.CallerOf(ctx), request)
	if err != nil {
		return nil, err
	}
	return &v1.WriteSchemaResponse{WrittenAt: &v1.ZedToken{Token: token}}, nil
}

// evaluator returns an evaluator for the caller's tenant, at the requested consistency.
func (s *schemaServer) evaluator(ctx context.Context, requested *v1.Consistency) (authz.Evaluator, error) {
	tenantName, consistency, err := s.tenantAndConsistency(ctx, requested)
	if err != nil {
		return authz.Evaluator{}, err
	}
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return authz.Evaluator{}, err
	}
	return tenant.Evaluator(ctx, authz.ModelSelector{}, consistency)
}

func (s *schemaServer) ReflectSchema(ctx context.Context, r *v1.ReflectSchemaRequest) (*v1.ReflectSchemaResponse, error) {
	filters := schemaFilters(r.GetOptionalFilters())
	if err := filters.validate(); err != nil {
		return nil, err
	}
	evaluator, err := s.evaluator(ctx, r.GetConsistency())
	if err != nil {
		return nil, schemaNotFound(err)
	}

	reply := &v1.ReflectSchemaResponse{ReadAt: &v1.ZedToken{Token: evaluator.Token}}
	bytes := 0
	for _, d := range evaluator.Schema().Definitions {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		if selected := filters.ofDefinition(d.Name); len(filters) == 0 || len(selected) > 0 {
			definition := reflectDefinition(d, selected)
			reply.Definitions = append(reply.Definitions, definition)
			// Stop as soon as the response is too large. The check below then returns the error.
			bytes += definition.SizeVT() + elementOverhead
			if bytes > maxMessageBytes {
				break
			}
		}
	}

	for _, c := range evaluator.Schema().Caveats {
		if len(filters) == 0 || filters.selects(c.Name, (*v1.ReflectionSchemaFilter).GetOptionalCaveatNameFilter) {
			reply.Caveats = append(reply.Caveats, reflectCaveat(c))
		}
	}

	if reply.SizeVT() > maxMessageBytes {
		return nil, responseTooLarge("the description of the schema", "use filters, or ReadSchema")
	}
	return reply, nil
}

// schemaFilters select the parts of a schema by prefixes of their names.
type schemaFilters []*v1.ReflectionSchemaFilter

func (fs schemaFilters) validate() error {
	if len(fs) > authz.MaxFilters {
		return tooMany(tooManyFilters, "filter", len(fs), authz.MaxFilters)
	}
	for i, f := range fs {
		hasDefinition := f.GetOptionalDefinitionNameFilter() != ""
		hasRelation := f.GetOptionalRelationNameFilter() != ""
		hasPermission := f.GetOptionalPermissionNameFilter() != ""
		hasCaveat := f.GetOptionalCaveatNameFilter() != ""
		lacksDefinition := !hasDefinition && (hasRelation || hasPermission)
		if (hasDefinition && hasCaveat) || (hasRelation && hasPermission) || lacksDefinition {
			return invalid(elementPath("optional_filters", i), "the filter combines names that do not belong together",
				"name a caveat, or a definition and at most a relation or a permission")
		}
	}
	return nil
}

// selects reports whether any filter matches name by prefix. The field function picks the prefix from a
// filter. Empty prefixes do not match.
func (fs schemaFilters) selects(name string, field func(*v1.ReflectionSchemaFilter) string) bool {
	return slices.ContainsFunc(fs, func(f *v1.ReflectionSchemaFilter) bool { return field(f) != "" && strings.HasPrefix(name, field(f)) })
}

// ofDefinition returns the filters that match the definition with the given name.
func (fs schemaFilters) ofDefinition(name string) (selected schemaFilters) {
	for i := range fs {
		if fs[i:i+1].selects(name, (*v1.ReflectionSchemaFilter).GetOptionalDefinitionNameFilter) {
			selected = append(selected, fs[i])
		}
	}
	return selected
}

// selectsMember reports whether the filters select the named relation or permission. The field function picks
// the relevant prefix from a filter. If all these prefixes are empty, every name is selected.
func (fs schemaFilters) selectsMember(name string, field func(*v1.ReflectionSchemaFilter) string) bool {
	return fs.selects(name, field) || !slices.ContainsFunc(fs, func(f *v1.ReflectionSchemaFilter) bool { return field(f) != "" })
}

func reflectDefinition(d *schema.Definition, filters schemaFilters) *v1.ReflectionDefinition {
	out := &v1.ReflectionDefinition{Name: d.Name, Comment: strings.Join(d.Doc, "\n")}
	for _, r := range d.Relations {
		switch {
		case r.IsPermission() && filters.selectsMember(r.Name, (*v1.ReflectionSchemaFilter).GetOptionalPermissionNameFilter):
			out.Permissions = append(out.Permissions, reflectPermission(d.Name, r))
		case !r.IsPermission() && filters.selectsMember(r.Name, (*v1.ReflectionSchemaFilter).GetOptionalRelationNameFilter):
			out.Relations = append(out.Relations, reflectRelation(d.Name, r))
		}
	}
	return out
}

func reflectPermission(typ string, r *schema.Relation) *v1.ReflectionPermission {
	return &v1.ReflectionPermission{Name: r.Name, Comment: strings.Join(r.Doc, "\n"), ParentDefinitionName: typ}
}

func reflectRelation(typ string, r *schema.Relation) *v1.ReflectionRelation {
	return &v1.ReflectionRelation{Name: r.Name, Comment: strings.Join(r.Doc, "\n"), ParentDefinitionName: typ, SubjectTypes: reflectTypes(r.Types)}
}

func reflectTypes(types []schema.TypeRestriction) (out []*v1.ReflectionTypeReference) {
	for _, t := range types {
		ref := &v1.ReflectionTypeReference{SubjectDefinitionName: t.Type, OptionalCaveatName: t.Caveat}
		switch {
		case t.Wildcard:
			ref.Typeref = &v1.ReflectionTypeReference_IsPublicWildcard{IsPublicWildcard: true}
		case t.Relation != "":
			ref.Typeref = &v1.ReflectionTypeReference_OptionalRelationName{OptionalRelationName: t.Relation}
		default:
			ref.Typeref = &v1.ReflectionTypeReference_IsTerminalSubject{IsTerminalSubject: true}
		}
		out = append(out, ref)
	}
	return out
}

func reflectCaveat(c *schema.Caveat) *v1.ReflectionCaveat {
	out := &v1.ReflectionCaveat{Name: c.Name, Comment: strings.Join(c.Doc, "\n"), Expression: c.Body}
	for _, p := range c.Params {
		out.Parameters = append(out.Parameters, &v1.ReflectionCaveatParameter{Name: p.Name, Type: p.Type.String(), ParentCaveatName: c.Name})
	}
	slices.SortFunc(out.Parameters, func(a, b *v1.ReflectionCaveatParameter) int { return strings.Compare(a.Name, b.Name) })
	return out
}
