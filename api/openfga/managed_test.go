package openfga_test

import (
	"testing"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/openfgatest"
)

func TestWrite_RefusesManagedRelations(t *testing.T) {
	e, _ := openfgatest.Open(t, server.Config{})
	store, _ := e.CreateStore(t.Context(), docsModel)
	registration := &pembav1.RegisterSyncRequest{Tenant: store, Name: "shop", Shapes: []string{"doc#viewer@user"}}
	_, err := pembav1.NewSyncServiceClient(e.Conn).RegisterSync(t.Context(), registration)
	harness.NoError(t, err)
	for _, list := range []string{"writes", "deletes"} {
		r := e.OverHTTP("Write", requestOf("Write", `"`+list+`":{"tuple_keys":[`+annKey+`]}`, store, ""), nil)
		wantOwnRefusal(t, list, r, `the sync "shop" manages`)
	}
}
