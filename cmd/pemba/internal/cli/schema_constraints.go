package cli

import (
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/graph/validationfile"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ConstraintsOf returns the constraints to store with the file's schema. Only validation files declare
// constraints. For other files it returns nil, which tells the server to keep the existing constraints.
func ConstraintsOf(file *validationfile.File) *client.Constraints {
	if file.Kind != validationfile.ValidationFile {
		return nil
	}
	set := file.Constraints()
	return &client.Constraints{SingleRelations: set.Single, AcyclicRelations: set.Acyclic, Invariants: set.Never}
}

// ConstraintSet converts constraints from the client's type to a constraint.Set.
func ConstraintSet(c client.Constraints) constraint.Set {
	return constraint.Set{Single: c.SingleRelations, Acyclic: c.AcyclicRelations, Never: c.Invariants}
}

// DiffRequest returns the request that compares a file with the tenant's schema and constraints.
func DiffRequest(tenant string, file *validationfile.File, consistency *pb.Consistency) *pb.DiffSchemaRequest {
	request := &pb.DiffSchemaRequest{Tenant: tenant, Schema: file.Schema.Text, Consistency: consistency}
	if c := ConstraintsOf(file); c != nil {
		request.Constraints = &pb.Constraints{SingleRelations: c.SingleRelations, AcyclicRelations: c.AcyclicRelations, Invariants: c.Invariants}
	}
	return request
}

// isWritten reports whether the tenant's live schema already matches the file, in both its text and its
// constraints.
func isWritten(file *validationfile.File, live client.Schema) bool {
	keepsConstraints := ConstraintsOf(file) == nil || file.Constraints().Normalized().Equal(ConstraintSet(live.Constraints))
	return live.Text == file.Schema.Text && keepsConstraints
}

// constraintsText describes the constraints that a schema change adds, removes or violates.
func constraintsText(results []*pb.ConstraintResult) (text Text) {
	for _, c := range results {
		switch {
		case c.GetRejected():
			text = Join(text, Bad.Textf("constraint fails: %s: %s", c.GetConstraint(), c.GetMessage()), "\n")
			for _, line := range c.GetCounterexample() {
				text = Join(text, "  ", line, "\n")
			}
		case c.GetChange() == pb.SchemaChange_KIND_ADDED:
			text = Join(text, Good.Text("new constraint"), ": ", c.GetConstraint(), "\n")
		case c.GetChange() == pb.SchemaChange_KIND_REMOVED:
			text = Join(text, Bad.Text("removed constraint"), ": ", c.GetConstraint(), "\n")
		}
	}
	return text
}
