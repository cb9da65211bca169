package openfga_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/openfgatest"
)

func TestJSON_UnknownFieldsNeverGrant(t *testing.T) {
	e, _ := openfgatest.Open(t, server.Config{})
	store, model := e.CreateStore(t.Context(), docsModel)
	keyWith := func(field string) string { return "{" + field + "," + annKey[1:] }
	check := `"tuple_key":` + annKey
	var many []string
	for i := range 101 {
		many = append(many, fmt.Sprintf(`"x%d":1`, i))
	}
	for _, c := range []struct{ method, fields, rejection string }{
		{"Write", `"writes":{"tuple_keys":[` + keyWith(`"condtion":{"name":"c"}`) + `]}`, `did you mean "condition"?`},
		{"Write", `"writes":{"tuple_keys":[` + keyWith(`"caveat":{"name":"c"}`) + `]}`, `unknown field "caveat"`},
		{"Write", `"writes":{"tuple_keys":[` + annKey + `]},"remove":{}`, `unknown field "remove"`},
		{"WriteAuthorizationModel", `"schema_version":"1.1","type_definitions":[{"type":"doc","relations":{"a":{"this":{},"except":{}}}}]`, `"except"`},
		{"WriteAuthorizationModel", `"conditions":{"c":{"parameters":{"x":{"type_name":"INTEGER"}}}}`, `unknown value "INTEGER"`},
		{"Check", check + `,"contextual_tupels":{}`, `did you mean "contextual_tuples"?`},
		{"Check", check + `,"ContextualTuples":{}`, `did you mean "contextual_tuples"?`},
		{"Check", check + `,"contextual_tuples":{"tuples":[]}`, `unknown field "tuples"`},
		{"Check", check + `,"contextual_tuples":{"tuple_keys":[` + keyWith(`"when":1`) + `]}`, `unknown field "when"`},
		{"Check", check + `,"tuples":{}`, `did you mean "contextual_tuples"?`},
		{"Check", check + `,"modelId":"MODEL"`, `did you mean "authorization_model_id"?`},
		{"Check", check + `,"consistency":"HIGHER_CONSISTANCY"`, `did you mean "HIGHER_CONSISTENCY"?`},
		{"Check", check + `,"consistency":"higher"`, `did you mean "HIGHER_CONSISTENCY"?`},
		{"Check", check + "," + strings.Join(many, ","), "at most 100"},
		{"BatchCheck", `"checks":[{"correlation_id":"1",` + check + `}],"contextual_tuples":{}`, `in the elements of "checks"`},
		{"ListObjects", `"type":"doc","relation":"viewer","user":"user:ann","authorisation_model_id":"MODEL"`, "did you mean"},

		{"Check", check + `,"feature_of_tomorrow":{"a":1},"context":{"anything":1}`, ""},
		{"Check", check + `,"consistency":"MODE_OF_TOMORROW"`, ""},
		{"BatchCheck", `"checks":[{"correlation_id":"1","priority":2,` + check + `}]`, ""},
		{"Write", `"writes":{"tuple_keys":[` + keyWith(`"note":null`) + `]}`, ""},
		{"Write", `"deletes":{"tuple_keys":[` + keyWith(`"condition":{"name":"c"}`) + `]}`, ""},
		{"WriteAuthorizationModel", `"id":"MODEL","schema_version":"1.1","type_definitions":[{"type":"user"}]`, ""},
	} {
		r := e.OverHTTP(c.method, requestOf(c.method, c.fields, store, model), nil)
		if isRejected := r.Status == http.StatusBadRequest; isRejected != (c.rejection != "") || !strings.Contains(r.Message, c.rejection) {
			t.Errorf("%s %s: got the status %d and %q, want the refusal %q", c.method, c.fields, r.Status, r.Message, c.rejection)
		}
	}
}
