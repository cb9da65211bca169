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
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/internal/apierr"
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
	r := restoreOldArchive(t)
	for _, part := range []struct {
		name string
		test func(restored)
	}{
		// This part comes first, because the others use credentials and add operations.
		{"resources", restored.testResources},
		{"credentials", restored.testCredentials},
		{"tokens", restored.testTokens},
		{"bindings", restored.testBindings},
		{"sign-ins", restored.testSignIns},
		{"tuples", restored.testTuples},
		{"tenants", restored.testTenants},
		{"store", restored.testStore},
	} {
		t.Run(part.name, func(t *testing.T) {
			r.t = t
			part.test(r)
		})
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

// restored is a node that has restored the old archive.
type restored struct {
	t     *testing.T
	authz *authz.Service
	iam   *iam.Service
	// facts holds the IDs and secrets that belong to the archive.
	facts map[string]string
	// now is the node's clock. It starts a minute after the backup, so nothing is refused only because the archive is old.
	now func() time.Time
}

func openOldArchive(t *testing.T) *backup.Archive {
	t.Helper()
	archive, err := backup.Open(t.Context(), oldArchive+"/archive.backup", backup.Options{})
	harness.NoError(t, err)
	return archive
}

func restoreOldArchive(t *testing.T) restored {
	t.Helper()
	archive, dir, began := openOldArchive(t), t.TempDir(), time.Now()
	r := restored{t: t, now: func() time.Time { return archive.Manifest.Time.Add(time.Minute + time.Since(began)) }}
	harness.NoError(t, json.Unmarshal([]byte(readFile(t, oldArchive, "facts.json")), &r.facts))
	_, err := restore.CreateDataDir(t.Context(), archive, dir, "n1", harness.Discard)
	harness.NoError(t, err)

	now := func() int64 { return r.now().UnixNano() }
	node := testnode.Open(t, cluster.Config{DataDir: dir, NodeID: "n1", MinFreeDisk: -1, Now: now})
	r.authz = authz.New(node, testnode.Checker(t, check.Options{}), authz.Options{Now: now})
	r.iam = iam.New(iam.Config{
		Service: r.authz,
		Master:  harness.Must(credential.ParseMasterKey(r.fact("master key"))),
		Issuers: oidc.New(oidc.Config{Now: r.now, Transport: issuer{r.fact("issuer keys")}}),
		Log:     harness.Discard,
	})
	harness.NoError(t, r.iam.CompleteRestore(t.Context()))
	harness.NoError(t, r.iam.CheckMaster(t.Context()))
	return r
}

// issuer plays the identity provider that has signed the ID tokens among the facts.
type issuer struct{ keys string }

func (i issuer) RoundTrip(r *http.Request) (*http.Response, error) {
	const url = "https://issuer.example.com"
	w := httptest.NewRecorder()
	if r.URL.Path == "/keys" {
		w.Body.WriteString(i.keys)
	} else {
		fmt.Fprintf(w.Body, `{"issuer": %q, "jwks_uri": %q}`, url, url+"/keys")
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

// accepted stands for the absence of an error in calls of wantReason.
const accepted apierr.Reason = ""

// wantReason fails the test unless err has the given reason.
func (r restored) wantReason(what string, err error, want apierr.Reason) {
	r.t.Helper()
	e, hasReason := errors.AsType[*authz.Error](err)
	if err == nil && want == accepted || hasReason && e.Reason == want {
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
