package authz

import (
	"fmt"
	"strings"
	"testing"
)

func TestSync_ANewSchemaMustFitItsQueries(t *testing.T) {
	w := newWorld(t)
	register := func() {
		_, _, err := w.open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{
			Name: "shop", Shapes: []string{"doc#viewer@user", "doc#viewer@user:*", "doc#unknown@user"},
			Queries: map[string]SyncQuery{"doc#viewer@user": {HasRelation: true, HasCaveat: true}},
		})
		w.wantReason(err, "")
	}
	write := func(old, new string) error {
		_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: strings.Replace(docs, old, new, 1)})
		return err
	}
	const banner = "permission banner = banned - viewer\n permission view"
	w.setNode(&racingNode{w.cluster, register})
	wantParts(t, fmt.Sprint(write("permission view", banner)), `"shop"`, "a query of its own", "pemba sync release shop --relation 'doc#viewer@user'")
	w.wantReason(write(" | user with near", ""), "SCHEMA_BREAKS_SYNC")
	w.wantReason(write(" | user:*", ""), "SCHEMA_BREAKS_SYNC")
	w.wantReason(write(" | user with expiration", ""), "")

	w.wantReason(w.open().Syncs().ReleaseShapes(t.Context(), ann, "shop", []string{"doc#viewer@user:*"}), "")
	register()
	w.wantReason(write(" | user:*", ""), "")
	w.wantReason(w.open().Syncs().Release(t.Context(), ann, "shop"), "")
	w.wantReason(write("permission view", banner), "")
}
