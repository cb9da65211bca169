package client

import (
	"context"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Constraints are integrity rules that are stored with a schema. The server enforces them for all writers.
type Constraints struct {
	// SingleRelations lists relations in which an object has at most one tuple, such as "project#organization".
	SingleRelations []string
	// AcyclicRelations lists relations that must not form a cycle, alone or in combination, such as
	// "folder#parent". Each must also be in SingleRelations.
	AcyclicRelations []string

	// Invariants lists permission expressions that must never grant access to anyone, such as "project: view
	// & organization->banned". The server proves this for every new schema.
	Invariants []string
}

// message encodes c, which may be nil.
func (c *Constraints) message() *pb.Constraints {
	if c == nil {
		return nil
	}
	return &pb.Constraints{SingleRelations: c.SingleRelations, AcyclicRelations: c.AcyclicRelations, Invariants: c.Invariants}
}

func constraintsFrom(m *pb.Constraints) Constraints {
	return Constraints{SingleRelations: m.GetSingleRelations(), AcyclicRelations: m.GetAcyclicRelations(), Invariants: m.GetInvariants()}
}

// A WriteSchemaRequest replaces the schema of a tenant.
type WriteSchemaRequest struct {
	// Tenant is the tenant to change. The default is Config.Tenant.
	Tenant string

	// Schema is the text of the new schema. It must allow all stored tuples.
	Schema string

	// Constraints, if not nil, replaces the tenant's constraints, even if it is empty. If it is nil, the
	// tenant keeps its constraints.
	Constraints *Constraints

	// IfUnchangedSince is an optional consistency token. If it is set and the schema has changed
	// since that token, nothing is written.
	IfUnchangedSince string

	// AllowUnusedValues permits a caveat to stop using a parameter even though stored tuples supply values
	// for it. By default such a schema is rejected, because those values would no longer restrict access.
	AllowUnusedValues bool
}

// A WriteSchemaResult describes a schema that has been written.
type WriteSchemaResult struct {
	// ConsistencyToken is the consistency token of the first view with the schema.
	ConsistencyToken string

	// Warnings lists likely errors in the schema that did not prevent the write.
	Warnings []SchemaWarning
}

// A SchemaWarning describes a likely error at one position in a schema.
type SchemaWarning struct {
	// Name identifies the kind of warning, for example "permission-references-itself".
	Name    string
	Message string

	// Line and Column count from 1. They are 0 if the position is unknown.
	Line, Column int
}

// WriteSchema replaces the schema of a tenant. When it returns without an error, the schema is
// durable. After an error with ReasonUnknownOutcome, the schema may or may not have been
// written. After any other error it was not.
func (c *Client) WriteSchema(ctx context.Context, r WriteSchemaRequest) (WriteSchemaResult, error) {
	request := &pb.WriteSchemaRequest{Tenant: c.tenant(r.Tenant), Schema: r.Schema, IfUnchangedSince: r.IfUnchangedSince, AllowUnusedValues: r.AllowUnusedValues}
	request.Constraints = r.Constraints.message()
	reply := new(pb.WriteSchemaResponse)
	if err := c.change(ctx, pb.SchemaService_WriteSchema_FullMethodName, request, reply); err != nil {
		return WriteSchemaResult{}, err
	}
	c.recordWrite(request.GetTenant(), reply.GetConsistencyToken())
	result := WriteSchemaResult{ConsistencyToken: reply.GetConsistencyToken()}
	for _, w := range reply.GetWarnings() {
		warning := SchemaWarning{Name: w.GetName(), Message: w.GetMessage(), Line: int(w.GetLine()), Column: int(w.GetColumn())}
		result.Warnings = append(result.Warnings, warning)
	}
	return result, nil
}

// A ReadSchemaRequest asks for the schema of a tenant.
type ReadSchemaRequest struct {
	Tenant      string
	Consistency Consistency

	// Version selects one of the tenant's last 20 schemas by its version number. The default is the current
	// schema.
	Version uint64
}

// A Schema is the schema of a tenant at one revision.
type Schema struct {
	// Text is the schema as it was written, with its comments.
	Text string

	// Constraints holds the integrity rules that were stored with the schema.
	Constraints Constraints

	// ConsistencyToken is the consistency token of the view that was read.
	ConsistencyToken string

	// DecisionTime is the server's current time, which it uses to decide which tuples have expired.
	DecisionTime time.Time
}

// ReadSchema returns the schema of a tenant. It is an error if the tenant has no schema.
func (c *Client) ReadSchema(ctx context.Context, r ReadSchemaRequest) (Schema, error) {
	tenant := c.tenant(r.Tenant)
	reply := new(pb.ReadSchemaResponse)
	err := c.withWriteToken(r.Tenant, r.Consistency, func(consistency Consistency) (string, error) {
		request := &pb.ReadSchemaRequest{Tenant: tenant, Consistency: consistency.message(), Version: r.Version}
		err := c.query(ctx, pb.SchemaService_ReadSchema_FullMethodName, request, reply)
		return reply.GetConsistencyToken(), err
	})
	if err != nil {
		return Schema{}, err
	}
	return Schema{
		Text:             reply.GetSchema(),
		Constraints:      constraintsFrom(reply.GetConstraints()),
		ConsistencyToken: reply.GetConsistencyToken(),
		DecisionTime:     reply.GetDecisionTime().AsTime(),
	}, nil
}
