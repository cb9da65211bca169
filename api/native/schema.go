package native

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A schemaServer implements pemba.v1.SchemaService.
type schemaServer struct {
	pembav1.UnimplementedSchemaServiceServer
	base
}

// WriteSchema replaces a tenant's schema.
func (s *schemaServer) WriteSchema(ctx context.Context, r *pembav1.WriteSchemaRequest) (*pembav1.WriteSchemaResponse, error) {
	switch n := len(r.GetSchema()); {
	case n == 0:
		return nil, missing("schema", "send the text of a schema")
	case n > maxSchemaBytes:
		return nil, tooLong("schema", n, maxSchemaBytes)
	}
	since := r.GetIfUnchangedSince()
	if len(since) > maxTokenBytes {
		return nil, tooLong("if_unchanged_since", len(since), maxTokenBytes)
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	token, warnings, err := tenant.Schemas().Write(ctx, guard.CallerOf(ctx), authz.WriteSchemaRequest{
		Source:            r.GetSchema(),
		Constraints:       constraintsOf(r.GetConstraints()),
		IfUnchangedSince:  since,
		AllowUnusedValues: r.GetAllowUnusedValues(),
	})
	if err != nil {
		return nil, err
	}
	return &pembav1.WriteSchemaResponse{ConsistencyToken: token, Warnings: protoWarnings(warnings)}, nil
}

// constraintsOf converts a Constraints message. It preserves the difference between omitted constraints (nil)
// and empty constraints.
func constraintsOf(m *pembav1.Constraints) *authz.Constraints {
	if m == nil {
		return nil
	}
	return &authz.Constraints{Single: m.GetSingleRelations(), Acyclic: m.GetAcyclicRelations(), Never: m.GetInvariants()}
}

// protoConstraints converts constraints for a response. It returns nil if they are empty.
func protoConstraints(c authz.Constraints) *pembav1.Constraints {
	if c.IsEmpty() {
		return nil
	}
	return &pembav1.Constraints{SingleRelations: c.Single, AcyclicRelations: c.Acyclic, Invariants: c.Never}
}

func protoWarnings(warnings []authz.Warning) []*pembav1.SchemaWarning {
	var out []*pembav1.SchemaWarning
	for _, w := range warnings {
		location := w.Type
		if w.Permission != "" {
			location += "#" + w.Permission
		}
		message := location + ": " + w.Message
		out = append(out, &pembav1.SchemaWarning{Name: w.Name, Message: message, Line: clampInt32(w.Pos.Line), Column: clampInt32(w.Pos.Column)})
	}
	return out
}

// ReadSchema returns a tenant's schema.
func (s *schemaServer) ReadSchema(ctx context.Context, r *pembav1.ReadSchemaRequest) (*pembav1.ReadSchemaResponse, error) {
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	var text authz.SchemaText
	if r.GetVersion() == 0 {
		text, err = tenant.Schemas().Read(ctx, consistency)
	} else {
		text, err = tenant.Schemas().ReadVersion(ctx, r.GetVersion(), consistency)
	}
	if err != nil {
		return nil, withConsistencyField(err, consistency)
	}
	now, err := s.service.Time(ctx)
	if err != nil {
		return nil, err
	}
	return &pembav1.ReadSchemaResponse{
		Schema:           text.Source,
		Constraints:      protoConstraints(text.Constraints),
		ConsistencyToken: text.Token,
		DecisionTime:     timestamppb.New(now),
	}, nil
}

// DescribeSchema returns the types of a tenant's schema.
func (s *schemaServer) DescribeSchema(ctx context.Context, r *pembav1.DescribeSchemaRequest) (*pembav1.DescribeSchemaResponse, error) {
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	described, token, err := tenant.Schemas().Describe(ctx, consistency)
	if err != nil {
		return nil, withConsistencyField(err, consistency)
	}
	return &pembav1.DescribeSchemaResponse{Types: protoTypes(described), ConsistencyToken: token}, nil
}

// protoTypes describes the types of s, which may be nil.
func protoTypes(s *authz.ParsedSchema) []*pembav1.ObjectType {
	if s == nil {
		return nil
	}
	var out []*pembav1.ObjectType
	for _, t := range s.Definitions {
		described := &pembav1.ObjectType{Name: t.Name}
		for _, r := range t.Relations {
			relation := &pembav1.ObjectType_Relation{Name: r.Name, Permission: r.IsPermission(), IsPrivate: s.IsPrivate(r), Expression: authz.Expression(r)}
			for _, k := range r.Types {
				relation.AllowedSubjects = append(relation.AllowedSubjects, k.String())
				relation.SubjectKinds = append(relation.SubjectKinds, &pembav1.ObjectType_SubjectKind{
					Type:               k.Type,
					Relation:           k.Relation,
					Wildcard:           k.Wildcard,
					Caveat:             k.Caveat,
					RequiresExpiration: k.Expiration,
				})
			}
			described.Relations = append(described.Relations, relation)
		}
		out = append(out, described)
	}
	return out
}

// ValidateSchema returns the errors and warnings of a schema without storing the schema.
func (s *schemaServer) ValidateSchema(ctx context.Context, r *pembav1.ValidateSchemaRequest) (*pembav1.ValidateSchemaResponse, error) {
	if n := len(r.GetSchema()); n > maxSchemaBytes {
		return nil, tooLong("schema", n, maxSchemaBytes)
	}
	d, err := s.service.ValidateSchema(ctx, r.GetSchema())
	if err != nil {
		return nil, err
	}
	reply := &pembav1.ValidateSchemaResponse{Warnings: protoWarnings(d.Warnings), Formatted: d.Formatted, Types: protoTypes(d.Schema), Caveats: d.Caveats}
	for _, e := range d.Errors {
		reply.Errors = append(reply.Errors, &pembav1.SchemaError{
			Message: e.Message,
			Line:    clampInt32(e.Line),
			Column:  clampInt32(e.Column),
			Value:   truncate(e.Word),
			Fix:     e.Hint,
		})
	}
	return reply, nil
}

// DiffSchema reports how a proposed schema differs from the tenant's schema, without storing it.
func (s *schemaServer) DiffSchema(ctx context.Context, r *pembav1.DiffSchemaRequest) (*pembav1.DiffSchemaResponse, error) {
	if n := len(r.GetSchema()); n > maxSchemaBytes {
		return nil, tooLong("schema", n, maxSchemaBytes)
	}
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	request := authz.DiffSchemaRequest{Source: r.GetSchema(), Consistency: consistency, AllowUnusedValues: r.GetAllowUnusedValues()}
	request.Constraints = constraintsOf(r.GetConstraints())
	request.PrivatePermission = r.GetPrivatePermission()
	request.ImpactTimeout, err = impactTimeOf(r)
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	d, err := tenant.Schemas().Diff(ctx, request)
	if err != nil {
		return nil, withConsistencyField(err, consistency)
	}
	reply := DiffResponse(d)
	if r.GetIncludeImpact() {
		reply.Impact = &pembav1.SchemaImpact{Impacts: protoImpact(&d.Impact), Text: d.Impact.String(), Complete: d.Impact.IsComplete()}
	}
	return reply, nil
}

// DiffResponse converts a schema comparison to a DiffSchema response. It leaves the Impact field unset.
func DiffResponse(d *authz.SchemaDiff) *pembav1.DiffSchemaResponse {
	reply := &pembav1.DiffSchemaResponse{
		Warnings:         protoWarnings(d.Warnings),
		Text:             d.Text,
		ConsistencyToken: d.Token,
		HasSchema:        d.HasSchema,
		HasTuples:        d.HasTuples,
	}
	if d.Rejection != nil {
		reply.Rejected = true
		reply.Message = d.Rejection.Error()
	}

	for _, e := range d.Effects {
		reply.Effects = append(reply.Effects, &pembav1.SchemaEffect{Kind: protoChangeKind(e.Kind), Type: e.Type, Name: e.Name})
	}
	for _, c := range d.Changes {
		reply.Changes = append(reply.Changes, protoSchemaChange(c))
	}

	for _, c := range d.Constraints {
		result := &pembav1.ConstraintResult{Constraint: c.Constraint, Rejected: c.Fails(), Message: c.Outcome(), Counterexample: c.Lines()}
		// SchemaChange_Kind uses the same numbers for additions and removals as package constraint does.
		result.Change = pembav1.SchemaChange_Kind(c.Change)
		reply.Constraints = append(reply.Constraints, result)
	}

	for _, o := range d.Orphans {
		reply.OrphanedTuples = append(reply.OrphanedTuples, &pembav1.OrphanedTuples{
			Shape:    o.Shape,
			Count:    o.Count,
			Examples: o.Examples,
			Message:  o.Problem,
			Fix:      o.Fix,
		})
	}
	return reply
}

// ListSchemaVersions lists the most recent versions of a tenant's schema.
func (s *schemaServer) ListSchemaVersions(ctx context.Context, r *pembav1.ListSchemaVersionsRequest) (*pembav1.ListSchemaVersionsResponse, error) {
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return nil, err
	}
	history, err := tenant.Schemas().History(ctx, consistency)
	if err != nil {
		return nil, withConsistencyField(err, consistency)
	}
	reply := &pembav1.ListSchemaVersionsResponse{ConsistencyToken: history.Token, OldestConsistencyToken: history.OldestToken}
	for _, v := range history.Versions {
		version := &pembav1.SchemaVersion{Version: v.Number, SizeBytes: int64(v.Bytes), WriteTime: timestamppb.New(v.Time), Author: v.Author}
		reply.Versions = append(reply.Versions, version)
	}
	return reply, nil
}

// protoChangeKind converts the kind of a change. The .proto file lists the kinds in the same order as
// package authz, but numbers them from 1 instead of 0.
func protoChangeKind(kind authz.ChangeKind) pembav1.SchemaChange_Kind {
	return pembav1.SchemaChange_Kind(kind + 1)
}

func protoSchemaChange(c authz.Change) *pembav1.SchemaChange {
	out := &pembav1.SchemaChange{Kind: protoChangeKind(c.Kind), Type: c.Type, Name: c.Name, Before: c.Before, After: c.After, Text: c.Text}
	for _, e := range c.Effects {
		out.Effects = append(out.Effects, e.String())
	}
	return out
}
