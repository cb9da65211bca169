package opscmd

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/store"
)

// compileSchemas checks that the schema of every tenant in data compiles, including the IAM's schema. It
// returns the number of schemas checked.
func compileSchemas(ctx context.Context, data *store.Store) (n int, err error) {
	isCompiled := map[[sha256.Size]byte]bool{}
	for _, t := range data.Tenants() {
		view, err := data.View(t.Name, 0)
		if err != nil {
			return n, err
		}
		text, _, hasSchema := view.Record(store.SchemaRecord)
		if !hasSchema {
			continue
		}
		switch digest := sha256.Sum256(text); {
		case t.Name == iam.Tenant:
			err = compileIAMSchema(view)
		case tenantname.Name(t.Name).IsReserved():
			// Skip the other tenants that belong to the server itself.
			continue
		case !isCompiled[digest]:
			isCompiled[digest] = true
			err = authz.CompileStored(ctx, view, string(text))
		}
		if err != nil {
			return n, fmt.Errorf("the schema of tenant %s does not compile: %w", t.Name, err)
		}
		n++
	}
	return n, nil
}

// compileIAMSchema generates the IAM's schema from its role catalog and compiles it. view must be a view of
// the IAM's tenant.
func compileIAMSchema(view store.View) error {
	text, err := iam.GenerateSchema(view.Record)
	if err != nil {
		return err
	}
	return authz.CompileGenerated(view, text)
}
