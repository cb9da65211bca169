package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

// startOpenFGAMigration runs "pemba migrate openfga".
func startOpenFGAMigration(ctx context.Context, source, target string, args ...string) *migrationRun {
	r := &migrationRun{following: make(chan struct{}), status: make(chan int, 1)}
	go func() {
		args = append([]string{"migrate", "openfga", source, "--addr", target, "--timeout", "1m"}, args...)
		r.status <- execute(ctx, &cli.Env{IO: &cli.IO{Out: io.Discard, Err: r}}, args)
		r.begin.Do(func() { close(r.following) })
	}()
	return r
}

// proxyTo returns the URL of a proxy to addr. The proxy first calls intercept, and forwards the request only if
// intercept returns false.
func proxyTo(t *testing.T, addr string, intercept func(http.ResponseWriter, *http.Request) bool) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(s.Close)
	return s.URL
}

// openFGASource returns the address in $PEMBA_OPENFGA_ADDR, where an empty OpenFGA must run. If the variable is
// not set, it starts a second pemba.
func openFGASource(t *testing.T) string {
	if addr := os.Getenv("PEMBA_OPENFGA_ADDR"); addr != "" {
		return addr
	}
	t.Parallel()
	return openServer(t)
}

func checkMoved(t *testing.T, target string, stores ...fgaStore) {
	t.Helper()
	for _, s := range stores {
		if want, got := s.content(), s.at(target).content(); got != want {
			t.Errorf("source:\n%.4000s\ntarget:\n%.4000s", want, got)
		}
	}
}

func TestOpenFGAMigration_FollowsAllStores(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	shop, empty, wiki := newFGAStore(t, source, "shop"), newFGAStore(t, source, "empty"), newFGAStore(t, source, "wiki")
	older, _ := shop.withTwoModels()
	wiki.model(newerModel)
	for page := range 3 {
		var tuples []string
		for i := range 100 {
			tuples = append(tuples, fmt.Sprintf("doc:%d editor user:ann", 100*page+i))
		}
		shop.write("writes", older, tuples...)
	}

	var reads, requests atomic.Int32
	proxy := proxyTo(t, source, func(w http.ResponseWriter, r *http.Request) bool {
		if requests.Add(1)%13 == 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return true
		}

		// Between two pages, change tuples both before and after the reader's position.
		if r.URL.Path == "/stores/"+shop.id+"/read" && reads.Add(1) == 2 {
			shop.write("deletes", "", "doc:0 editor user:ann", "doc:1 editor user:ann", "doc:299 editor user:ann")
			shop.write("writes", older, "doc:1 editor user:ann")
			body, _ := io.ReadAll(r.Body)
			page := &fga.ReadResponse{}
			shop.call("POST", "/read", string(body), page)
			// Skip two tuples, as a server would that finds pages by their offset.
			page.Tuples = slices.Delete(page.Tuples, 0, 2)
			fmt.Fprint(w, protojson.Format(page))
			return true
		}
		return false
	})

	ctx, interrupt := interruptible(t)
	r := startOpenFGAMigration(ctx, proxy, target, "--follow")
	// The command begins to follow only after it has copied all stores.
	<-r.following
	checkMoved(t, target, shop, empty, wiki)

	shop.write("writes", older, "asset-category:b viewer user:ann", "doc:0 editor user:ann")
	shop.write("deletes", "", "doc:a editor user:bob")
	newest := wiki.model(olderModel)
	wiki.write("writes", "", "doc:a editor user:bob")
	untilOK(t, func() error {
		_, err := wiki.at(target).try("GET", "/authorization-models/"+newest, "", nil)
		return err
	})
	shop.assert(older, "doc:a viewer user:cat")
	empty.model(newerModel)

	interrupt()
	r.expect(t, cli.ExitOK, "copied the models and 302 tuples", shop.id+" equals the source: 303 tuples", wiki.id+" equals the source: 1 tuple")
	if said := r.stderr.String(); strings.Count(said, "following") != 1 || strings.Count(said, "comparing") != 1 {
		t.Errorf("phases are announced for each store: %s", said)
	}
	checkMoved(t, target, shop, empty, wiki)

	startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitOK, shop.id+" equals the source: 303 tuples")
}

func TestOpenFGAMigration_CopiesOneStore(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	shop, other := newFGAStore(t, source, "shop"), newFGAStore(t, source, "other")
	shop.withTwoModels()
	ctx, interrupt := interruptible(t)
	proxy := proxyTo(t, source, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("Authorization") != "Bearer secret" {
			w.WriteHeader(http.StatusUnauthorized)
			return true
		}
		r.Header.Del("Authorization")
		if strings.HasSuffix(r.URL.Path, "/read") {
			interrupt()
		}
		return false
	})
	key := filepath.Join(t.TempDir(), "key")
	harness.WriteFile(t, key, "secret\n")
	startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitError, "401 Unauthorized; check --source-key-file")
	startOpenFGAMigration(t.Context(), "http://openfga.example.com", target, "--source-key-file", key).expect(t, cli.ExitError, "refusing to send the key")
	startOpenFGAMigration(t.Context(), source, target).expect(t, cli.ExitError, "must be a URL")
	startOpenFGAMigration(t.Context(), proxy, target, "--tenant", "shop").expect(t, cli.ExitError, "--tenant")
	startOpenFGAMigration(ctx, proxy, target, "--source-key-file", key, "--store-id", shop.id).expect(t, cli.ExitSignals+int(syscall.SIGINT), "")
	startOpenFGAMigration(t.Context(), proxy, target, "--source-key-file", key, "--store-id", shop.id).expect(t, cli.ExitOK, "equals the source: 4 tuples")
	checkMoved(t, target, shop)
	if status, _ := other.at(target).try("GET", "", "", nil); status != http.StatusNotFound {
		t.Errorf("the other store has the status %d", status)
	}
}

// OpenFGA keeps models of schema version 1.0 forever, although it no longer evaluates them.
func TestOpenFGAMigration_ReportsOldModelsThatItOmits(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	shop := newFGAStore(t, source, "shop")
	shop.withTwoModels()
	const ancient = "01ARZ3NDEKTSV4RRFFQ69G5FAV"
	proxy := proxyTo(t, source, func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, "/authorization-models") {
			return false
		}
		page := &fga.ReadAuthorizationModelsResponse{}
		shop.call("GET", "/authorization-models", "", page)
		page.AuthorizationModels = append(page.AuthorizationModels, &fga.AuthorizationModel{Id: ancient, SchemaVersion: "1.0"})
		fmt.Fprint(w, protojson.Format(page))
		return true
	})
	startOpenFGAMigration(t.Context(), proxy, target, "--store-id", shop.id).expect(t, cli.ExitNo, "differences: 1", "only in the source: model "+ancient)
	checkMoved(t, target, shop)
}
