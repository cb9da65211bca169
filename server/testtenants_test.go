package server

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
)

// post sends an HTTP request with a bearer key, and returns the status and the body.
func post(t *testing.T, s *Server, key, path, body string) (int, string) {
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.Addr()+path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+key)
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

// A web page can make its own name resolve to loopback, and any key is valid.
func TestTesting_RefusesForeignHosts(t *testing.T) {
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
