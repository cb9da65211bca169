package server

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
)

// post sends an HTTP request with a bearer key, and returns the status and the body.
func post(t *testing.T, s *Server, key, path, body string) (int, string) {
	return sendWithKey(t, s, http.MethodPost, key, path, body)
}

func sendWithKey(t *testing.T, s *Server, method, key, path, body string) (int, string) {
	r, _ := http.NewRequestWithContext(t.Context(), method, "http://"+s.Addr()+path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+key)
	r.Header.Set("Content-Type", "application/json")
	r.Close = true
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body) // A partial body is good enough.
	return response.StatusCode, string(text)
}

func TestTesting_GivesEachKeyItsOwnTenant(t *testing.T) {
	s := open(t, Config{Testing: true})
	var first sync.WaitGroup
	for range 8 {
		first.Go(func() {
			if code, text := post(t, s, "one", "/v1/schema/write", `{"schema": "definition one {}"}`); code != http.StatusOK {
				t.Errorf("got %d, %s", code, text)
			}
		})
	}
	first.Wait()
	if _, text := post(t, s, "one", "/v1/schema/read", ""); !strings.Contains(text, "definition one") {
		t.Errorf("the first key reads %s", text)
	}
	if code, text := post(t, s, "two", "/v1/schema/read", ""); code != http.StatusNotFound {
		t.Errorf("the second key reads %d, %s", code, text)
	}
}

const storeFile = `name: library
model: |
  model
    schema 1.1
  type user
  type doc
    relations
      define viewer: [user]
tuples:
  - {user: "user:ann", relation: viewer, object: "doc:readme"}
`

// annsChecks checks whether ann is a viewer of the readme, through each API that needs no OpenFGA store.
// allowed is a substring of a positive response.
var annsChecks = []struct{ path, body, allowed string }{
	{"/pemba.v1.PermissionService/Check",
		`{"object": {"type": "doc", "id": "readme"}, "permission": "viewer", "subject": {"type": "user", "id": "ann"}}`, "DECISION_ALLOWED"},
	{"/v1/permissions/check", `{"resource": {"objectType": "doc", "objectId": "readme"}, "permission": "viewer",
		"subject": {"object": {"objectType": "user", "objectId": "ann"}}}`, "PERMISSIONSHIP_HAS_PERMISSION"},
	{"/access/v1/evaluation", `{"resource": {"type": "doc", "id": "readme"}, "action": {"name": "viewer"}, "subject": {"type": "user", "id": "ann"}}`, "true"},
}

func TestTesting_EveryFirstCallSeesTheWholeFile(t *testing.T) {
	for name, file := range map[string]string{"validation file": policyFile, "store file": storeFile} {
		s := open(t, Config{Testing: true, Load: writePolicy(t, file)})
		var calls sync.WaitGroup
		for i := range 36 {
			calls.Go(func() {
				check := annsChecks[i%len(annsChecks)]
				if code, text := post(t, s, fmt.Sprint("key", i/9), check.path, check.body); !strings.Contains(text, check.allowed) {
					t.Errorf("%s: %s: got %d and %s, want %s", name, check.path, code, text, check.allowed)
				}
			})
		}
		calls.Wait()

		// A change stays in its tenant, and later calls do not load the file again.
		if code, text := post(t, s, "key0", "/v1/relationships/delete", `{"relationshipFilter": {"resourceType": "doc"}}`); code != http.StatusOK {
			t.Fatalf("%s: delete: got %d and %s", name, code, text)
		}
		for key, want := range map[string]bool{"key0": false, "key1": true, "new": true} {
			check := annsChecks[0]
			if code, text := post(t, s, key, check.path, check.body); code != http.StatusOK || strings.Contains(text, check.allowed) != want {
				t.Errorf("%s: %s: got %d and %s, want allowed: %t", name, key, code, text, want)
			}
		}
	}
}

func TestTesting_GivesEachKeyItsOwnStore(t *testing.T) {
	s := open(t, Config{Testing: true, Load: writePolicy(t, storeFile)})
	paths := map[string]string{}
	for _, key := range []string{"one", "two"} {
		_, text := sendWithKey(t, s, http.MethodGet, key, "/stores", "")
		var list struct{ Stores []struct{ ID, Name string } }
		if err := json.Unmarshal([]byte(text), &list); err != nil || len(list.Stores) != 1 || list.Stores[0].Name != "library" {
			t.Fatalf("%s: got %s, want the store library", key, text)
		}
		paths[key] = "/stores/" + list.Stores[0].ID
	}
	const ann = `{"user": "user:ann", "relation": "viewer", "object": "doc:readme"}`
	for _, c := range []struct{ method, key, path, body, want string }{
		{http.MethodGet, "one", paths["one"] + "/authorization-models", "", "directly_related_user_types"},
		{http.MethodGet, "one", paths["one"] + "/changes", "", "user:ann"},
		{http.MethodPost, "one", paths["one"] + "/write", `{"deletes": {"tuple_keys": [` + ann + `]}}`, "{}"},
		{http.MethodPost, "one", paths["one"] + "/check", `{"tuple_key": ` + ann + `}`, "false"},
		{http.MethodPost, "two", paths["two"] + "/check", `{"tuple_key": ` + ann + `}`, "true"},
		{http.MethodPost, "one", paths["two"] + "/check", `{"tuple_key": ` + ann + `}`, "not_found"},
	} {
		if code, text := sendWithKey(t, s, c.method, c.key, c.path, c.body); !strings.Contains(text, c.want) {
			t.Errorf("%s with key %s: got %d and %s, want %s", c.path, c.key, code, text, c.want)
		}
	}
}

// A web page can make its own name resolve to loopback, and any key is valid.
func TestTesting_RejectsForeignHosts(t *testing.T) {
	s := open(t, Config{Testing: true})
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.Addr()+"/v1/schema/read", nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Host = "attacker.example"
	request.Header.Set("Authorization", "Bearer one")
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusForbidden {
		t.Errorf("got %s, want 403", reply.Status)
	}
}
