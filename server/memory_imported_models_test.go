package server

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// An empty type takes two bytes in a request, and about 50 times as much memory in each read of the model.
func TestImportedModels_CannotExhaustMemoryWhenRead(t *testing.T) {
	c := dial(t, open(t, Config{}))
	stores := fga.NewOpenFGAServiceClient(c.conn)
	store := harness.Must(stores.CreateStore(t.Context(), &fga.CreateStoreRequest{Name: "shop"})).GetId()
	importModel := func(number, types int) error {
		model := &internalpb.StoreModel{
			Id: fmt.Sprintf("%026d", number), Schema: "definition user {}", OpenfgaModel: bytes.Repeat([]byte{0x1a, 0}, types),
		}
		_, err := internalpb.NewMigrationServiceClient(c.conn).ImportStore(t.Context(), &internalpb.ImportStoreRequest{Tenant: store, Model: model})
		return err
	}
	if err := importModel(1, authz.MaxModelObjects+1); failover.Reason(err) != apierr.RequestTooLarge {
		t.Errorf("got %v, want REQUEST_TOO_LARGE", err)
	}
	for i, types := range []int{1, 1, authz.MaxModelObjects, 1} {
		harness.NoError(t, importModel(i+1, types))
	}
	var sizes []int
	for token := ""; token != "" || sizes == nil; {
		page := harness.Must(stores.ReadAuthorizationModels(t.Context(), &fga.ReadAuthorizationModelsRequest{StoreId: store, ContinuationToken: token}))
		sizes, token = append(sizes, len(page.GetAuthorizationModels())), page.GetContinuationToken()
	}
	if want := []int{1, 1, 2}; !slices.Equal(sizes, want) {
		t.Errorf("got pages of %v models, want %v", sizes, want)
	}
}

// An object in a JSON map becomes two protobuf messages, which must count as one. This model has about
// 140,000 objects and 210,000 messages.
func TestWrittenModels_CanBeImported(t *testing.T) {
	s := open(t, Config{})
	c := dial(t, s)
	stores := fga.NewOpenFGAServiceClient(c.conn)
	newStore := func() string {
		return harness.Must(stores.CreateStore(t.Context(), &fga.CreateStoreRequest{Name: "shop"})).GetId()
	}
	var relations, metadata []string
	for i := range 100 {
		relations = append(relations, fmt.Sprintf(`"r%d": {"this": {}}`, i))
		metadata = append(metadata, fmt.Sprintf(`"r%d": {"directly_related_user_types": [{"type": "user"}]}`, i))
	}
	body := `{"schema_version": "1.1", "type_definitions": [{"type": "user"}`
	for i := range 350 {
		body += fmt.Sprintf(`, {"type": "t%d", "relations": {%s}, "metadata": {"relations": {%s}}}`, i, strings.Join(relations, ","), strings.Join(metadata, ","))
	}
	source := newStore()
	reply := harness.Must(http.Post("http://"+s.addr+"/stores/"+source+"/authorization-models", "application/json", strings.NewReader(body+"]}")))
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusCreated {
		t.Fatalf("got %s, want 201", reply.Status)
	}
	written := harness.Must(stores.ReadAuthorizationModels(t.Context(), &fga.ReadAuthorizationModelsRequest{StoreId: source})).GetAuthorizationModels()[0]
	model := &internalpb.StoreModel{Id: written.GetId(), Schema: "definition user {}", OpenfgaModel: harness.Must(proto.Marshal(written))}
	harness.Must(internalpb.NewMigrationServiceClient(c.conn).ImportStore(t.Context(), &internalpb.ImportStoreRequest{Tenant: newStore(), Model: model}))
}
