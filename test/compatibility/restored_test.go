package compatibility

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/server/restore"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// oldArchive is the directory with the archive of commit 378cc89e.
const oldArchive = "testdata/archive-378cc89e"

// The old archive must stay restorable, and what is revoked in it must stay revoked.
func TestOldArchive_KeepsItsEffects(t *testing.T) {
	restoreArchive(t, oldArchive).runTopics(t, commonTopics(restored.testEndedTokens))
}

// A topic is a named group of queries that verify one aspect of the restored data.
type topic struct {
	name   string
	verify func(restored)
}

// commonTopics returns the topics that apply to the old archive and to all fixtures. The caller supplies the
// test for IAM tokens, because a restore invalidates all tokens but an upgrade does not.
func commonTopics(tokens func(restored)) []topic {
	return []topic{
		// This topic comes first, because the others use credentials and add operations.
		{"resources", restored.testResources},
		{"credentials", restored.testCredentials},
		{"tokens", tokens},
		{"bindings", restored.testBindings},
		{"sign-ins", restored.testSignIns},
		{"tuples", restored.testTuples},
		{"tenants", restored.testTenants},
		{"store", restored.testStore},
	}
}

func TestOldArchive_OfOneTenantIsDecrypted(t *testing.T) {
	identities := harness.Must(backup.ReadIdentities(oldArchive + "/identity.txt"))
	archive := harness.Must(backup.Open(t.Context(), oldArchive+"/tenant.backup", backup.Options{Identities: identities}))
	data := store.New(store.Options{})
	harness.NoError(t, archive.Restore(t.Context(), data))
	if _, _, ok := harness.Must(data.View("shop", 0)).Record(store.SchemaRecord); !ok {
		t.Error(`got no schema, want that of the tenant "shop"`)
	}
}

// restored is a node in the test's process that has the data of an archive or of a fixture.
type restored struct {
	t         testing.TB
	directory commitlog.Directory
	node      authz.Node
	authz     *authz.Service
	iam       *iam.Service
	// facts holds the IDs and secrets that belong to the data.
	facts map[string]string
	// now is the node's clock. It starts a minute after the data was written, so that nothing is rejected
	// merely because it has expired since.
	now func() time.Time
}

func openArchive(t *testing.T, dir string) *backup.Archive {
	t.Helper()
	archive, err := backup.Open(t.Context(), dir+"/archive.backup", backup.Options{})
	harness.NoError(t, err)
	return archive
}

func readFacts(t *testing.T, dir string) (facts map[string]string) {
	t.Helper()
	harness.NoError(t, json.Unmarshal([]byte(readFile(t, dir, "facts.json")), &facts))
	return facts
}

// clockAfter returns a clock that starts a minute after written.
func clockAfter(written time.Time) func() time.Time {
	began := time.Now()
	return func() time.Time { return written.Add(time.Minute + time.Since(began)) }
}

// restoreArchive restores the file archive.backup in dir.
func restoreArchive(t *testing.T, dir string) restored {
	t.Helper()
	archive, dataDir := openArchive(t, dir), t.TempDir()
	r := restored{t: t, facts: readFacts(t, dir), now: clockAfter(archive.Manifest.Time)}
	_, err := restore.CreateDataDir(t.Context(), archive, dataDir, "n1", harness.Discard)
	harness.NoError(t, err)
	r.openDataDir(dataDir)
	r.serve()
	harness.NoError(t, r.iam.CompleteRestore(t.Context()))
	harness.NoError(t, r.iam.CheckMaster(t.Context()))
	return r
}

func (r restored) nanos() int64 { return r.now().UnixNano() }

// openDataDir opens the data directory of the single node "n1", which keeps all history.
func (r *restored) openDataDir(dir string) *cluster.Node {
	node := testnode.Open(r.t, cluster.Config{DataDir: dir, NodeID: "n1", MinFreeDisk: -1, HistoryRetention: -1, Now: r.nanos})
	r.node, r.directory = node, commitlog.SharedLog(node)
	return node
}

// serve creates the services of the opened node. It starts no maintenance, so nothing is deleted in the background.
func (r *restored) serve() {
	r.authz = authz.New(r.node, testnode.Checker(r.t, check.Options{}), authz.Options{Now: r.nanos, Directory: r.directory})
	r.iam = iam.New(iam.Config{
		Service: r.authz,
		Master:  harness.Must(credential.ParseMasterKey(r.fact("master key"))),
		Issuers: oidc.New(oidc.Config{Now: r.now, Transport: issuer{r.fact("issuer keys")}}),
		Log:     harness.Discard,
	})
}

// runTopics runs a subtest for each topic.
func (r restored) runTopics(t *testing.T, topics []topic) {
	for _, topic := range topics {
		t.Run(topic.name, func(t *testing.T) {
			r.t = t
			topic.verify(r)
		})
	}
}

const issuerURL = "https://issuer.example.com"

// issuer is a fake identity provider. It has the keys for the ID tokens in the fixture's facts.
type issuer struct{ keys string }

func (i issuer) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.URL.Path == "/keys" {
		w.Body.WriteString(i.keys)
	} else {
		fmt.Fprintf(w.Body, `{"issuer": %q, "jwks_uri": %q}`, issuerURL, issuerURL+"/keys")
	}
	return w.Result(), nil
}

func (r restored) fact(name string) string {
	r.t.Helper()
	value, ok := r.facts[name]
	if !ok {
		r.t.Fatalf("got no fact %q, want it in facts.json", name)
	}
	return value
}

// accepted is the reason to pass to wantReason when no error is expected.
const accepted apierr.Reason = ""

// wantReason fails the test unless err has the given reason.
func (r restored) wantReason(what string, err error, want apierr.Reason) {
	r.t.Helper()
	e, hasReason := errors.AsType[*authz.Error](err)
	if (err == nil && want == accepted) || (hasReason && harness.DetailedReason(e.Reason, e.ClientMetadata()) == string(want)) {
		return
	}
	if hasReason {
		err = fmt.Errorf("%s: %w", e.Reason, err)
	}
	r.t.Errorf("%s: got the error %v, want the reason %q", what, err, want)
}

func (r restored) wantEqual(what string, got, want any) {
	r.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
