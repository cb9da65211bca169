package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/server/pembatest"
)

func TestService_SharedNotebook(t *testing.T) {
	service := newService(pembatest.Client(t, "policy.yaml"))
	for _, step := range []struct {
		user, method, path string
		status             int
		body               string
	}{
		{"", "GET", "/notes/packing", http.StatusUnauthorized, ""},
		{"ben", "GET", "/notes/packing", http.StatusForbidden, ""},
		{"ann", "GET", "/notes/a%20b", http.StatusBadRequest, ""},
		{"ann", "GET", "/notes/%ff", http.StatusBadRequest, ""},
		{"ann", "GET", "/notes/*", http.StatusBadRequest, ""},
		{"ann", "PUT", "/notebooks/trip/readers/a%20b", http.StatusBadRequest, ""},
		{"ann", "PUT", "/notebooks/a%20b/readers/ben", http.StatusBadRequest, ""},
		{"", "PUT", "/notebooks/trip/readers/ben", http.StatusUnauthorized, ""},
		{"a b", "GET", "/notes", http.StatusUnauthorized, ""},
		{"ben", "PUT", "/notebooks/trip/readers/ben", http.StatusForbidden, ""},
		{"ann", "PUT", "/notebooks/trip/readers/ben", http.StatusOK, ""},
		{"ben", "GET", "/notes/packing", http.StatusOK, "tent, stove, map\n"},
		{"ben", "PUT", "/notes/packing", http.StatusForbidden, ""},
		{"ben", "GET", "/notes/gift", http.StatusForbidden, ""}, // the note is private
		{"ben", "GET", "/notes", http.StatusOK, "/notes/packing\n"},
		{"ann", "GET", "/notes", http.StatusOK, "/notes/gift\n/notes/packing\n"},
		{"ann", "GET", "/notes?after=gift", http.StatusOK, "/notes/packing\n"},
		{"ann", "DELETE", "/notebooks/trip/readers/ben", http.StatusOK, ""},
		{"ben", "GET", "/notes/packing", http.StatusForbidden, ""},
	} {
		r, w := httptest.NewRequest(step.method, step.path, nil), httptest.NewRecorder()
		r.Header.Set("X-User", step.user)
		service.ServeHTTP(w, r)
		if w.Code != step.status || (w.Code == http.StatusOK && w.Body.String() != step.body) {
			t.Errorf("%s %s as %q: %d %s, want %d %s", step.method, step.path, step.user, w.Code, w.Body, step.status, step.body)
		}
	}
}

// The creator of a note can read and edit it at once.
func TestService_NewNote(t *testing.T) {
	service := newService(pembatest.Client(t, "policy.yaml"))
	send := func(user, method, path, body string) *httptest.ResponseRecorder {
		r, w := httptest.NewRequest(method, path, strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("X-User", user)
		service.ServeHTTP(w, r)
		return w
	}
	if got := send("ben", "POST", "/notebooks/trip/notes", "mine"); got.Code != http.StatusForbidden {
		t.Errorf("ben creates a note: %d", got.Code)
	}
	path := strings.TrimSpace(strings.TrimPrefix(send("ann", "POST", "/notebooks/trip/notes", "day 1: rain").Body.String(), "saved "))
	if got := send("ann", "PUT", path, "day 1: snow"); got.Code != http.StatusOK {
		t.Errorf("edit %s: %d %s", path, got.Code, got.Body)
	}
	if got := send("ann", "GET", path, "").Body.String(); got != "day 1: snow" {
		t.Errorf("%s is %q", path, got)
	}
}
