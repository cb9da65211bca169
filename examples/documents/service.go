package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/iam/iamclient"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// kind is the kind of a document in the IAM. iam.yaml declares it.
const kind = "docs.document"

// A service keeps documents in memory. The IAM stores each document's folder, and the tenant "docs" stores
// who it is shared with.
type service struct {
	pemba *iamclient.Client

	mu    sync.Mutex
	texts map[string]string // maps IDs to texts; guarded by mu
}

func newService(pemba *iamclient.Client) http.Handler {
	s := &service{pemba: pemba, texts: map[string]string{}}
	mux := http.NewServeMux()
	mux.Handle("POST /folders/{folder}/documents", pemba.Require(canCreate, http.HandlerFunc(s.create)))
	mux.Handle("GET /documents/{id}", pemba.Require(canRead, http.HandlerFunc(s.read)))
	mux.Handle("PUT /documents/{id}/groups/{group}", pemba.Require(canShare, s.share(true)))
	mux.Handle("DELETE /documents/{id}/groups/{group}", pemba.Require(canShare, s.share(false)))
	mux.Handle("GET /shared", pemba.Require(isAnybody, http.HandlerFunc(listShared)))
	return mux
}

func canCreate(r *http.Request, caller *iamclient.Caller) (bool, error) {
	return caller.Authorize(r.Context(), "docs.documents.create", iamclient.Folder(r.PathValue("folder")))
}

func canShare(r *http.Request, caller *iamclient.Caller) (bool, error) {
	return caller.Authorize(r.Context(), "docs.documents.share", iamclient.Resource{Kind: kind, ID: r.PathValue("id")})
}

// canRead allows callers who have a role for the document, and those with whom it is shared.
func canRead(r *http.Request, caller *iamclient.Caller) (bool, error) {
	id := r.PathValue("id")
	hasRole, err := caller.Authorize(r.Context(), "docs.documents.read", iamclient.Resource{Kind: kind, ID: id})
	if hasRole || err != nil {
		return hasRole, err
	}
	return caller.Check(r.Context(), client.Check{Object: tuple.Object{Type: "document", ID: id}, Permission: "view"})
}

func isAnybody(*http.Request, *iamclient.Caller) (bool, error) { return true, nil }

// create stores the body of the request as a new document, and responds with its ID.
func (s *service) create(w http.ResponseWriter, r *http.Request) {
	text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 64<<10))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	// IDs are never reused, so a new document cannot inherit the tuples of an old one.
	id := strings.ToLower(rand.Text())
	folder := iamclient.Folder(r.PathValue("folder"))
	_, err = iamv1.NewAdminServiceClient(s.pemba.Conn()).RegisterResource(r.Context(), &iamv1.RegisterResourceRequest{
		Resource: &iamv1.Resource{Kind: kind, Id: id},
		Parent:   &iamv1.Resource{Kind: folder.Kind, Id: folder.ID},
	})
	if err != nil {
		fail(w, err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts[id] = string(text)
	fmt.Fprintln(w, id)
}

func (s *service) read(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	text, ok := s.texts[r.PathValue("id")]
	s.mu.Unlock()
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintln(w, text)
}

// share returns a handler that writes or deletes the tuple that shares a document with a group.
//
// The check cannot be part of the write, because the permission to share belongs to the IAM, and IfAllowed
// can check only permissions in the tenant "docs". So canShare runs first. The tuple never grants the
// permission to share, so a caller cannot use it to keep that permission.
func (s *service) share(isShared bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !tuple.ValidID(r.PathValue("group")) {
			http.Error(w, "the ID of the group is not valid", http.StatusBadRequest)
			return
		}
		document := tuple.Object{Type: "document", ID: r.PathValue("id")}
		sharing := tuple.Tuple{Object: document, Relation: "viewer", Subject: iamclient.GroupMembers(r.PathValue("group"))}
		change := client.WriteRequest{Delete: []tuple.Tuple{sharing}}
		if isShared {
			change = client.WriteRequest{Touch: []tuple.Tuple{sharing}}
		}
		if _, err := s.pemba.Pemba().Write(r.Context(), change); err != nil {
			fail(w, err)
		}
	})
}

// listShared responds with the IDs of the documents that are shared with the caller.
func listShared(w http.ResponseWriter, r *http.Request) {
	var ids strings.Builder
	for id, err := range iamclient.CallerFromContext(r.Context()).ListObjects(r.Context(), client.ObjectQuery{Type: "document", Permission: "view"}) {
		if err != nil {
			fail(w, err)
			return
		}
		fmt.Fprintln(&ids, id)
	}
	fmt.Fprint(w, ids.String())
}

func fail(w http.ResponseWriter, err error) {
	log.Printf("request failed: %v", err)
	http.Error(w, "try again later", http.StatusServiceUnavailable)
}
