package cli

import (
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/graph/constraint"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/validationfile"
)

// ConstraintsOf returns the constraints that writing a file stores. It returns nil, which keeps those of the tenant,
// unless the file is a validation file.
func ConstraintsOf(file *validationfile.File) *client.Constraints {
	if file.Kind != validationfile.ValidationFile {
		return nil
	}
	return new(client.Constraints(file.Constraints()))
}

// DiffRequest returns the request that compares a file with the tenant's schema and constraints.
func DiffRequest(tenant string, file *validationfile.File, consistency *pb.Consistency) *pb.DiffSchemaRequest {
	request := &pb.DiffSchemaRequest{Tenant: tenant, Schema: file.Schema.Text, Consistency: consistency}
	if c := ConstraintsOf(file); c != nil {
		request.Constraints = &pb.Constraints{Single: c.Single, Acyclic: c.Acyclic, Never: c.Never}
	}
	return request
}

// isWritten reports whether writing a file would change nothing about the schema live.
func isWritten(file *validationfile.File, live client.Schema) bool {
	keepsConstraints := ConstraintsOf(file) == nil || file.Constraints().Normalized().Equal(constraint.Set(live.Constraints))
	return live.Text == file.Schema.Text && keepsConstraints
}

// constraintsText describes the constraints that are new or removed, or that fail.
func constraintsText(results []*pb.ConstraintResult) string {
	var text strings.Builder
	for _, c := range results {
		switch {
		case c.GetFails():
			fmt.Fprintf(&text, "constraint fails: %s: %s\n", c.GetConstraint(), c.GetVerdict())
			for _, line := range c.GetCounterexample() {
				fmt.Fprintf(&text, "  %s\n", line)
			}
		case c.GetChange() == pb.SchemaChange_KIND_ADDED:
			fmt.Fprintf(&text, "new constraint: %s\n", c.GetConstraint())
		case c.GetChange() == pb.SchemaChange_KIND_REMOVED:
			fmt.Fprintf(&text, "removed constraint: %s\n", c.GetConstraint())
		}
	}
	return text.String()
}
