package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

const eveViews = "doc:a viewer user:eve"

// newCustomer returns a store with one model and the tuple eveViews.
func newCustomer(t *testing.T, addr string) fgaStore {
	s := newFGAStore(t, addr, "customer")
	s.model(newerModel)
	s.write("writes", "", eveViews)
	return s
}

func (s fgaStore) exists() bool {
	status, _ := s.try("GET", "", "", nil)
	return status == http.StatusOK
}

// await waits until the command has printed text.
func (r *migrationRun) await(t *testing.T, text string) {
	t.Helper()
	untilOK(t, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !strings.Contains(r.stderr.String(), text) {
			return fmt.Errorf("got %q, want %q", &r.stderr, text)
		}
		return nil
	})
}

func TestOpenFGAMigration_StartsAndEndsOnABusySource(t *testing.T) {
	for _, writesPerPage := range []int{1, 100} {
		t.Run(fmt.Sprint(writesPerPage), func(t *testing.T) {
			source, target := openFGASource(t), openServer(t)
			shop := newCustomer(t, source)
			var written atomic.Int32
			proxy := proxyTo(t, source, func(_ http.ResponseWriter, r *http.Request) bool {
				if strings.HasSuffix(r.URL.Path, "/changes") {
					wait.Sleep(r.Context(), 100*time.Millisecond) // This is the round trip.
					var tuples []string
					for range writesPerPage {
						tuples = append(tuples, fmt.Sprintf("doc:%d viewer user:ann", written.Add(1)))
					}
					shop.write("writes", "", tuples...)
				}
				return false
			})
			ctx, interrupt := interruptible(t)
			r := startOpenFGAMigration(ctx, proxy, target, "--follow")
			r.await(t, "following the source")
			interrupt()
			r.expect(t, cli.ExitNo, "the final comparison will take about", "the source changed during the final comparison")
		})
	}
}

func TestOpenFGAMigration_ShowsProgressAndStopsInEachPhase(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	newCustomer(t, source)
	for _, path := range []string{"/stores", "/changes", "/read", "/authorization-models"} {
		ctx, interrupt := interruptible(t)
		hung, hang := context.WithCancel(t.Context())
		proxy := proxyTo(t, source, func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, path) {
				hang()
				<-t.Context().Done()
			}
			return false
		})
		r := startOpenFGAMigration(ctx, proxy, target, "--follow")
		<-hung.Done()
		if path == "/read" {
			r.await(t, "progress: read 0 tuples")
		}
		interrupt()
		r.expect(t, cli.ExitSignals+int(syscall.SIGINT), "rerun the command")
	}
}

func TestOpenFGAMigration_RepairsWhatTheChangeLogOmits(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	shop := newCustomer(t, source)
	changes := &fga.ReadChangesResponse{}
	shop.call("GET", "/changes", "", changes)
	proxy := proxyTo(t, source, func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case !strings.HasSuffix(r.URL.Path, "/changes"):
			return false
		case r.URL.Query().Get("continuation_token") == "":
			fmt.Fprint(w, protojson.Format(changes))
		default:
			fmt.Fprint(w, "{}")
		}
		return true
	})
	ctx, interrupt := interruptible(t)
	r := startOpenFGAMigration(ctx, proxy, target, "--follow")
	<-r.following
	shop.write("deletes", "", eveViews)
	interrupt()
	r.expect(t, cli.ExitOK, "1 tuple differed", "equals the source: 0 tuples")

	// A later run continues the copy, even through another address.
	shop.withTwoModels()
	startOpenFGAMigration(t.Context(), "http://"+source, target).expect(t, cli.ExitOK, "4 tuples differed")
	checkMoved(t, target, shop)
}

func TestOpenFGAMigration_NoticesChangesToAStoreThatWasAlreadyCompared(t *testing.T) {
	for name, change := range map[string]func(fgaStore){
		"a deletion": func(s fgaStore) { s.write("deletes", "", eveViews) },
		"a model":    func(s fgaStore) { s.model(olderModel) },
		"a store":    func(s fgaStore) { newCustomer(s.t, s.addr) },
	} {
		t.Run(name, func(t *testing.T) {
			source, target := openFGASource(t), openServer(t)
			first, last := newCustomer(t, source), newCustomer(t, source)
			var once sync.Once
			proxy := proxyTo(t, source, func(_ http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path == "/stores/"+last.id+"/read" {
					once.Do(func() { change(first) })
				}
				return false
			})
			startOpenFGAMigration(t.Context(), proxy, target, "--parallel", "1").expect(t, cli.ExitNo, "the source changed", last.id+" equals")
			startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitOK, first.id+" equals")
			checkMoved(t, target, first, last)
		})
	}
}

// The proxy acts like an OpenFGA with --changelog-horizon-offset, whose only tuple is old and is deleted after the first read.
func TestOpenFGAMigration_NoticesADeletionThatTheChangeLogHides(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	newCustomer(t, source)
	var reads atomic.Int32
	proxy := proxyTo(t, source, func(w http.ResponseWriter, r *http.Request) bool {
		switch isRead := strings.HasSuffix(r.URL.Path, "/read"); {
		case isRead && reads.Add(1) == 1:
			fmt.Fprintf(w, `{"tuples":[{"key":%s}]}`, keyJSON(eveViews))
		case isRead || strings.HasSuffix(r.URL.Path, "/changes"):
			fmt.Fprint(w, "{}")
		default:
			return false
		}
		return true
	})
	startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitNo, "the source changed")
	startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitOK, "equals the source: 0 tuples")
}

func TestOpenFGAMigration_KeepsAStoreDeletedAfterACutoverWithFindings(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	gone, from := newCustomer(t, source), "http://"+source
	newCustomer(t, source)
	startOpenFGAMigration(t.Context(), from, target).expect(t, cli.ExitOK, "equals the source")
	gone.call("DELETE", "", "", nil)
	shop := newCustomer(t, source)
	startOpenFGAMigration(t.Context(), from, target).expect(t, cli.ExitNo, "deleted in the source", shop.id+" equals")
	shop.at(target).call("DELETE", "", "", nil)
	startOpenFGAMigration(t.Context(), from, target).expect(t, cli.ExitError, "was deleted in pemba")
	if shop.at(target).exists() {
		t.Error("the deleted store was copied again")
	}
}

func TestOpenFGAMigration_RemembersItsCopiesAfterADisturbedComparison(t *testing.T) {
	for _, test := range []struct {
		name   string
		status int
		// disturb runs after the store first has been copied, and before the final comparison ends.
		disturb func(first fgaStore, target string)
	}{
		{"a new store", cli.ExitNo, func(first fgaStore, _ string) { newCustomer(first.t, first.addr) }},
		{"an early write", cli.ExitError, func(first fgaStore, target string) { first.at(target).write("deletes", "", eveViews) }},
		{"an early deletion", cli.ExitError, func(first fgaStore, target string) { first.at(target).call("DELETE", "", "", nil) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			source, target := openFGASource(t), openServer(t)
			first, last := newCustomer(t, source), newCustomer(t, source)
			var once sync.Once
			proxy := proxyTo(t, source, func(_ http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path == "/stores/"+last.id+"/read" {
					once.Do(func() { test.disturb(first, target) })
				}
				return false
			})
			startOpenFGAMigration(t.Context(), proxy, target, "--parallel", "1").expect(t, test.status, "to tenant "+last.id)
			if first.at(target).exists() {
				first.at(target).call("DELETE", "", "", nil)
			}
			// The second rerun shows that the first rerun preserved the migration's state.
			for range 2 {
				startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitError, "was deleted in pemba")
			}
			if first.at(target).exists() {
				t.Error("the deleted store was copied again")
			}
		})
	}
}

func TestOpenFGAMigration_TracksTheSetOfStores(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	gone, native := newCustomer(t, source), newCustomer(t, target)
	ctx, interrupt := interruptible(t)
	r := startOpenFGAMigration(ctx, "http://"+source, target, "--follow")
	<-r.following
	gone.call("DELETE", "", "", nil)
	removal := "pemba tenant delete " + gone.id + " --yes"
	r.await(t, removal)
	added := newCustomer(t, source)
	r.await(t, "to tenant "+added.id)
	last := newCustomer(t, source)
	interrupt()
	r.expect(t, cli.ExitNo, added.id+" equals", last.id+" equals")
	checkMoved(t, target, added, last)

	startOpenFGAMigration(t.Context(), "http://"+source, target).expect(t, cli.ExitNo, removal)
	expectCommand(t, target, cli.ExitOK, "", strings.Fields(removal)[1:]...)
	startOpenFGAMigration(t.Context(), "http://"+source, target).expect(t, cli.ExitOK, "equals the source")
	if !native.exists() {
		t.Error("a store that was created in pemba is gone")
	}
}

func TestOpenFGAMigration_NeverUndoesTheCutover(t *testing.T) {
	for name, write := range map[string]func(fgaStore){
		"a revocation": func(s fgaStore) { s.write("deletes", "", eveViews) },
		"a native revocation": func(s fgaStore) {
			expectCommand(s.t, s.addr, cli.ExitOK, "", "tuple", "delete", "doc:a#viewer@user:eve", "--tenant", s.id)
		},
		"an import": func(s fgaStore) {
			expectCommand(s.t, s.addr, cli.ExitOK, "", "import", tempFile(s.t, "new.tuples", "doc:b#viewer@user:bob\n"), "--tenant", s.id)
		},
		"a model":         func(s fgaStore) { s.model(olderModel) },
		"a deleted store": func(s fgaStore) { s.call("DELETE", "", "", nil) },
	} {
		t.Run(name, func(t *testing.T) {
			source, target := openFGASource(t), openServer(t)
			shop, other, from := newCustomer(t, source), newCustomer(t, source), "http://"+source
			state := func() string {
				if !shop.at(target).exists() {
					return "deleted"
				}
				return shop.at(target).content()
			}
			startOpenFGAMigration(t.Context(), from, target).expect(t, cli.ExitOK, "ready to cut over all 2 stores")
			forgotten := startOpenFGAMigration(t.Context(), from, target, "--follow")
			<-forgotten.following
			write(shop.at(target))
			want, added := state(), newCustomer(t, source)
			shop.write("deletes", "", eveViews)
			shop.write("writes", "", eveViews, "doc:c viewer user:eve")
			forgotten.expect(t, cli.ExitError, "could undo revocations", other.id+`" was left alone`)

			// Applications may have been reading the other store in pemba.
			wantOther := other.at(target).content()
			other.write("writes", "", "doc:d viewer user:eve")
			other.model(olderModel)
			startOpenFGAMigration(t.Context(), from, target).expect(t, cli.ExitError, "could undo revocations", "3 of 3 stores", "--store-id "+other.id)
			if got := state(); got != want || added.at(target).exists() {
				t.Errorf("got %s, want %s and no new store", got, want)
			}
			if got := other.at(target).content(); got != wantOther {
				t.Errorf("got %s in the store that was only read, want %s", got, wantOther)
			}
			for _, s := range []fgaStore{other, added} {
				startOpenFGAMigration(t.Context(), from, target, "--store-id", s.id).expect(t, cli.ExitOK, "ready to cut over tenant "+s.id)
			}
			checkMoved(t, target, other, added)
		})
	}
}

func TestOpenFGAMigration_StopsRepairingWhenItSeesACutover(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	first, last := newCustomer(t, source), newCustomer(t, source)
	startOpenFGAMigration(t.Context(), "http://"+source, target).expect(t, cli.ExitOK, "equals the source")
	want := last.at(target).content()
	last.write("writes", "", "doc:b viewer user:eve")
	// The cutover happens after the run has inspected both tenants.
	var once sync.Once
	proxy := proxyTo(t, source, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/stores/"+first.id+"/read" {
			once.Do(func() { first.at(target).write("deletes", "", eveViews) })
		}
		return false
	})
	startOpenFGAMigration(t.Context(), proxy, target, "--parallel", "1").expect(t, cli.ExitError, last.id+`" was left alone`)
	if got := last.at(target).content(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestOpenFGAMigration_ListsAllTuplesThatItCannotEvaluate(t *testing.T) {
	source, target := openFGASource(t), openServer(t)
	shop := newFGAStore(t, source, "shop")
	shop.model(olderModel)
	for _, user := range []string{"typeless", `user:eve ,"condition":{"name":"small","context":{"n":9007199254740992}}`} {
		var tuples, want []string
		for i := range 12 {
			tuples = append(tuples, `{"key":`+keyJSON(fmt.Sprintf("doc:%d viewer %s", i, user))+`}`)
			want = append(want, fmt.Sprintf("cannot evaluate doc:%d#viewer", i))
		}
		proxy := proxyTo(t, source, func(w http.ResponseWriter, r *http.Request) bool {
			isRead := strings.HasSuffix(r.URL.Path, "/read")
			if isRead {
				fmt.Fprintf(w, `{"tuples":[%s]}`, strings.Join(tuples, ","))
			}
			return isRead
		})
		startOpenFGAMigration(t.Context(), proxy, target).expect(t, cli.ExitNo, want...)
		if user == "typeless" && shop.at(target).exists() {
			t.Error("a copy that lacks tuples answers requests")
		}
	}
}

func TestMigration_ReachesASourceBehindAGateway(t *testing.T) {
	m, ca := newMigrationPair(t, 0), testcerts.New(t)
	newCustomer(t, m.source)
	cert, key := ca.Issue("gateway", 2)
	backend := &url.URL{Scheme: "http", Host: m.source}
	web, rpc := httputil.NewSingleHostReverseProxy(backend), httputil.NewSingleHostReverseProxy(backend)
	h2c := &http.Transport{Protocols: new(http.Protocols)}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	defer h2c.CloseIdleConnections()
	rpc.Transport = h2c
	gateway := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("X-Team") != "a, b" || r.Header.Get("X-Gate") != "top secret":
			w.WriteHeader(http.StatusUnauthorized)
		case strings.HasPrefix(r.URL.Path, "/stores"):
			web.ServeHTTP(w, r)
		default:
			rpc.ServeHTTP(w, r)
		}
	}))
	gateway.EnableHTTP2, gateway.Config.ErrorLog = true, log.New(io.Discard, "", 0)
	gateway.TLS = &tls.Config{
		Certificates: []tls.Certificate{harness.Must(tls.LoadX509KeyPair(cert, key))}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool(),
	}
	gateway.TLS.ClientCAs.AppendCertsFromPEM([]byte(harness.ReadFile(t, ca.File)))
	gateway.StartTLS()
	defer gateway.Close()
	for peer, addr := range map[string]string{"openfga": gateway.URL, "spicedb": gateway.Listener.Addr().String()} {
		expect := func(status int, text, header string) {
			t.Helper()
			expectCommand(t, m.target, status, text, "migrate", peer, addr, "--source-tls-ca", ca.File, "--source-tls-client-cert", cert, "--source-tls-client-key", key,
				"--source-header", "X-Team: a, b", "--source-header", header)
		}
		expect(cli.ExitError, "for a gateway --source-header", "X-Gate: wrong")
		expect(cli.ExitError, `expected "NAME: VALUE"`, "X-Gate")
		expect(cli.ExitError, "is repeated", "x-team: c")
		expect(cli.ExitError, "one nonempty line", "X-Gate: @"+tempFile(t, "lines", "a\nb\n"))
		expect(cli.ExitOK, "equals the source", "X-Gate: @"+tempFile(t, "secret", "top secret\n"))
	}
	expectCommand(t, m.target, cli.ExitError, "without TLS", "migrate", "openfga", "http://openfga.example.com", "--source-header", "X-Gate: secret")
	expectCommand(t, m.target, cli.ExitError, "--source-tls-client-key must be used together", "migrate", "openfga", gateway.URL, "--source-tls-client-cert", cert)
}
