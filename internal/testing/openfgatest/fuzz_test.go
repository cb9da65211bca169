package openfgatest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/server"
)

const fuzzModel = `type user
type doc
  relations
    define parent: [doc]
    define banned: [user]
    define viewer: ([user, user:*, user with small, doc#viewer] or viewer from parent) but not banned
condition small(x: int, names: list<string>, ip: ipaddress) { x < 10 && "a" in names && ip.in_cidr("10.0.0.0/8") }`

// openFilled returns a store with two models and some tuples.
func openFilled(f *testing.F) (e *endpoint, store, model string) {
	e, _ = open(f, server.Config{})
	store, model = e.createStore(f.Context(), fuzzModel)
	_, err := e.api.WriteAuthorizationModel(f.Context(), modelOf(f, store, fuzzModel))
	must(f, err)
	keys := []*fga.TupleKey{keyFrom("doc:a#viewer@user:ann"), keyFrom("doc:b#parent@doc:a"), keyFrom("doc:a#viewer@user:bob")}
	keys[2].Condition = &fga.RelationshipCondition{Name: "small"}
	_, err = e.api.Write(f.Context(), &fga.WriteRequest{StoreId: store, Writes: &fga.WriteRequestWrites{TupleKeys: keys}})
	must(f, err)
	e.createStore(f.Context(), docsModel)
	return e, store, model
}

// in returns e for the test of one input.
func (e endpoint) in(t *testing.T) *endpoint {
	e.t = t
	return &e
}

func FuzzBodies(f *testing.F) {
	e, store, _ := openFilled(f)
	paths := strings.Fields("check batch-check list-objects streamed-list-objects list-users access/v1/evaluation access/v1/evaluations " +
		"access/v1/search/subject access/v1/search/resource access/v1/search/action read expand write")
	const more = `,"context":{"x":1,"names":["a"],"ip":"10.0.0.1"},"contextual_tuples":{"tuple_keys":[{"object":"doc:a","relation":"viewer","user":"user:ann","condition":{"name":"small","context":{"x":1}}}]}`
	for i := range paths {
		for _, x := range examples {
			f.Add(uint8(i), "{"+x.fields+"}")
		}
		f.Add(uint8(i), "{"+examples[min(i, 9)].fields+more+"}")
		f.Add(uint8(i), `{"checks":[null],"evaluations":[null],"user_filters":[null],"context":{"x":1e999}}`)
		f.Add(uint8(i), `{"context":`+strings.Repeat(`{"a":`, 4000)+"1"+strings.Repeat("}", 4000)+","+examples[min(i, 9)].fields+"}")
	}
	f.Fuzz(func(t *testing.T, path uint8, body string) {
		if r := e.in(t).send("POST", "/stores/"+store+"/"+paths[int(path)%len(paths)], body, nil); r.status >= http.StatusInternalServerError {
			t.Errorf("%+v", r)
		}
	})
}

// A model is refused or works.
func FuzzModels(f *testing.F) {
	e, store, _ := openFilled(f)
	for _, text := range []string{docsModel, fuzzModel, "type asset-category\n  relations\n    define relation: [asset-category]\n    define nil: relation and relation from relation"} {
		data, err := proto.Marshal(modelOf(f, "", text))
		must(f, err)
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var request fga.WriteAuthorizationModelRequest
		if proto.Unmarshal(data, &request) != nil {
			return
		}
		request.StoreId = store
		written, err := e.api.WriteAuthorizationModel(t.Context(), &request)
		if code := status.Code(err); code == 2053 || code == 2056 {
			return
		}
		must(t, err)
		for _, typ := range request.GetTypeDefinitions() {
			for relation := range typ.GetRelations() {
				key := &fga.ExpandRequestTupleKey{Object: typ.GetType() + ":a", Relation: relation}
				_, err := e.api.Expand(t.Context(), &fga.ExpandRequest{StoreId: store, AuthorizationModelId: written.GetAuthorizationModelId(), TupleKey: key})
				must(t, err)
			}
		}
	})
}

func FuzzPageTokens(f *testing.F) {
	e, store, _ := openFilled(f)
	pages := func(e *endpoint, token string) (replies []reply) {
		for _, path := range []string{"", "/" + store + "/changes", "/" + store + "/authorization-models"} {
			replies = append(replies, e.send("GET", "/stores"+path+"?page_size=1&continuation_token="+url.QueryEscape(token), "", nil))
		}
		quoted, _ := json.Marshal(token)
		for _, path := range []string{"read", "access/v1/search/resource", "access/v1/search/subject", "access/v1/search/action"} {
			body := fmt.Sprintf(`{%s,"page_size":1,"continuation_token":%s,"page":{"limit":1,"token":%[2]s}}`, annAccess, quoted)
			replies = append(replies, e.send("POST", "/stores/"+store+"/"+path, body, nil))
		}
		return replies
	}
	for _, r := range pages(e, "") {
		if token := pageToken.FindStringSubmatch(r.body); token != nil {
			f.Add(token[2])
			f.Add(token[2][:len(token[2])/2])
		}
	}
	f.Fuzz(func(t *testing.T, token string) {
		for _, r := range pages(e.in(t), token) {
			if r.status != http.StatusOK && r.status != http.StatusBadRequest {
				t.Errorf("%+v", r)
			}
		}
	})
}
