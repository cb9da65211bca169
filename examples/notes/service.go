package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// A service keeps notes in memory and asks pemba who may read and edit them.
type service struct {
	pemba *client.Client

	mu    sync.Mutex
	notes map[string]note // maps IDs to notes; guarded by mu
}

type note struct{ id, notebook, text string }

func newService(pemba *client.Client) http.Handler {
	s := &service{
		pemba: pemba,
		notes: map[string]note{
			"packing": {"packing", "trip", "tent, stove, map\n"},
			"gift":    {"gift", "trip", "a new headlamp for Ben\n"},
		},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /notes", s.list)
	mux.Handle("GET /notes/{id}", s.require("note", "view", s.show))
	mux.Handle("PUT /notes/{id}", s.require("note", "edit", s.edit))
	// These handlers change tuples, so their check is part of the write.
	mux.HandleFunc("POST /notebooks/{id}/notes", s.create)
	mux.HandleFunc("PUT /notebooks/{id}/readers/{user}", s.share)
	mux.HandleFunc("DELETE /notebooks/{id}/readers/{user}", s.unshare)
	return mux
}

// require wraps next in a permission check. The caller needs the permission on the object whose ID
// is in the request's path.
func (s *service) require(objectType, permission string, next http.HandlerFunc) http.Handler {
	return client.Require(s.pemba, func(r *http.Request) (client.Check, error) {
		return client.Check{
			Object:     tuple.Object{Type: objectType, ID: r.PathValue("id")},
			Permission: permission,
			Subject:    caller(r),
		}, nil
	}, next)
}

// caller returns the user who sent a request. This example trusts the header X-User, which is safe
// only behind a login proxy that sets it. Other services would read a session or a token.
func caller(r *http.Request) tuple.Subject {
	return tuple.Subject{Type: "user", ID: r.Header.Get("X-User")}
}

func (s *service) show(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = io.WriteString(w, s.notes[r.PathValue("id")].text)
}

func (s *service) edit(w http.ResponseWriter, r *http.Request) {
	s.save(w, r, r.PathValue("id"), "")
}

// save stores the body of the request as the text of a note. For an existing note, notebook may be "".
func (s *service) save(w http.ResponseWriter, r *http.Request, id, notebook string) {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 64<<10))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notes[id] = note{id, cmp.Or(notebook, s.notes[id].notebook), string(text)}
	fmt.Fprintf(w, "saved /notes/%s\n", id)
}

func (s *service) create(w http.ResponseWriter, r *http.Request) {
	note := tuple.Object{Type: "note", ID: rand.Text()}
	notebook := tuple.Subject{Type: "notebook", ID: r.PathValue("id")}
	if s.write(w, r, client.WriteRequest{Create: []tuple.Tuple{{Object: note, Relation: "notebook", Subject: notebook}}}) {
		s.save(w, r, note.ID, notebook.ID)
	}
}

func (s *service) share(w http.ResponseWriter, r *http.Request) {
	s.write(w, r, client.WriteRequest{Touch: []tuple.Tuple{reader(r)}})
}

func (s *service) unshare(w http.ResponseWriter, r *http.Request) {
	s.write(w, r, client.WriteRequest{Delete: []tuple.Tuple{reader(r)}})
}

// reader returns the tuple that makes the user in the path a reader of the notebook.
func reader(r *http.Request) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: "notebook", ID: r.PathValue("id")},
		Relation: "reader",
		Subject:  tuple.Subject{Type: "user", ID: r.PathValue("user")},
	}
}

// write applies a change, provided that the caller may manage the notebook in the path. pemba
// checks and writes in one atomic step. If that fails, write sends an error response and returns false.
func (s *service) write(w http.ResponseWriter, r *http.Request, change client.WriteRequest) bool {
	notebook := tuple.Object{Type: "notebook", ID: r.PathValue("id")}
	if !tuple.ValidID(caller(r).ID) {
		http.Error(w, "log in first", http.StatusUnauthorized)
		return false
	}
	if user := r.PathValue("user"); !tuple.ValidID(notebook.ID) || (user != "" && !tuple.ValidID(user)) {
		http.Error(w, "this ID is not valid", http.StatusBadRequest)
		return false
	}
	change.IfAllowed = []client.Check{{Object: notebook, Permission: "manage", Subject: caller(r)}}
	_, err := s.pemba.Write(r.Context(), change)
	switch {
	case client.IsNotAllowed(err):
		http.Error(w, "Forbidden", http.StatusForbidden)
	case err != nil:
		log.Printf("failed to change %s: %v", notebook, err)
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	}
	return err == nil
}

func (s *service) list(w http.ResponseWriter, r *http.Request) {
	user := caller(r)
	if !tuple.ValidID(user.ID) {
		http.Error(w, "log in first", http.StatusUnauthorized)
		return
	}
	page, hasMore, err := s.visibleNotes(r.Context(), user, r.FormValue("after"))
	if err != nil {
		log.Printf("failed to list notes: %v", err)
		http.Error(w, "try again later", http.StatusServiceUnavailable)
		return
	}
	for _, n := range page {
		fmt.Fprintf(w, "/notes/%s\n", n.id)
	}
	if hasMore {
		fmt.Fprintf(w, "more: /notes?after=%s\n", page[len(page)-1].id)
	}
}

const pageSize = 50

// visibleNotes returns a page of the notes that the user may view, starting after the given ID.
func (s *service) visibleNotes(ctx context.Context, user tuple.Subject, after string) (page []note, hasMore bool, err error) {
	filter, err := s.pemba.RowFilter(ctx, client.RowFilterRequest{
		Type:       "note",
		Permission: "view",
		Subject:    user,
		Columns:    client.Columns{"id": {Type: client.TextColumn}, "notebook@notebook": {Type: client.TextColumn}},
	})
	if err != nil {
		return nil, false, err
	}
	found := s.find(filter, after)
	page, err = client.CheckPage(ctx, filter, found, func(n note) string { return n.id })
	return page, len(found) == pageSize && len(page) > 0, err
}

// find returns the next notes that match the filter. With a database, it would be this query, in
// which filter.SQL renders the part in parentheses:
//
//	WHERE id > after AND (notebook IN (...) OR id IN (...)) ORDER BY id LIMIT 50
func (s *service) find(filter *client.RowFilter, after string) (found []note) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.notes)) {
		n := s.notes[id]
		if id > after && len(found) < pageSize && filter.Matches(map[string][]string{"id": {id}, "notebook@notebook": {n.notebook}}) {
			found = append(found, n)
		}
	}
	return found
}
