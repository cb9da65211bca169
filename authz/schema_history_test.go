package authz

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

func numberedSchema(n int) string { return fmt.Sprintf("%s\n// version %d", docs, n) }

// schemaHistory returns the number, the author and the last line of each version.
func (w *world) schemaHistory() []string {
	w.t.Helper()
	history, err := w.open().Schemas().History(w.t.Context(), Consistency{Mode: Latest})
	if err != nil {
		w.t.Fatal(err)
	}
	var lines []string
	for _, v := range history.Versions {
		read, err := w.open().Schemas().ReadVersion(w.t.Context(), v.Number, Consistency{})
		source := read.Source
		if err != nil || len(source) != v.Bytes {
			w.t.Fatalf("version %d: got %d bytes and the error %v, want %d bytes", v.Number, len(source), err, v.Bytes)
		}
		lines = append(lines, fmt.Sprintf("%d %s %s", v.Number, v.Author, source[strings.LastIndex(source, "\n")+1:]))
	}
	return lines
}

func TestSchemaHistory_KeepsTheLastVersionsBeyondTheRetentionAndInBackups(t *testing.T) {
	w := newWorld(t)
	const last = schemaVersions + 3
	for n := 2; n <= last; n++ {
		w.schema(numberedSchema(n))
	}
	// An unchanged text is no new version.
	w.forgetHistory(w.schema(numberedSchema(last)))
	var want []string
	for n := last; n > last-schemaVersions; n-- {
		want = append(want, fmt.Sprintf("%d ann // version %[1]d", n))
	}
	for name, w := range map[string]*world{"original": w, "restored": w.restored(w.archive(), Options{})} {
		if diff := cmp.Diff(want, w.schemaHistory()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
	// These numbers share their record with the newest version.
	for _, number := range []uint64{last - schemaVersions, last + schemaVersions} {
		_, err := w.open().Schemas().ReadVersion(t.Context(), number, Consistency{})
		w.wantReason(err, "RESOURCE_NOT_FOUND/schema_version")
	}
}

func TestSchemaHistory_NamesAuthorsOnlyToAuditors(t *testing.T) {
	w := newWorld(t)
	later := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	s := New(w.cluster, w.checker, Options{Now: later.UnixNano})
	if _, _, err := defaultTenant(t, s).Schemas().Write(t.Context(), Caller{Name: "ben"}, WriteSchemaRequest{Source: numberedSchema(2)}); err != nil {
		t.Fatal(err)
	}
	for scopes, author := range map[Scopes]string{AllScopes &^ ScopeAudit: "", ScopeRead | ScopeAudit: "ben"} {
		ctx := WithPrivileges(t.Context(), &Privileges{Scopes: scopes})
		history, err := w.openFor(ctx).Schemas().History(ctx, Consistency{Mode: Latest})
		if err != nil {
			t.Fatal(err)
		}
		want := SchemaVersion{Number: 2, Time: later, Author: author, Bytes: len(numberedSchema(2))}
		if diff := cmp.Diff(want, history.Versions[0]); diff != "" {
			t.Errorf("scopes %v (-want +got):\n%s", scopes.Names(), diff)
		}
	}
}

func TestSchemaHistory_HoldsTheLargestSchemaAndCountsInTheSize(t *testing.T) {
	w := newWorld(t)
	r := rand.New(rand.NewPCG(1, 1))
	text := []byte(docs + "\n//")
	for len(text) < schema.MaxSourceLen {
		text = append(text, byte('!'+r.IntN(94)))
	}
	w.schema(string(text))
	w.forgetHistory(w.schema(docs))
	read, err := w.open().Schemas().ReadVersion(t.Context(), 2, Consistency{Mode: Latest})
	source := read.Source
	if err != nil || source != string(text) {
		t.Errorf("got %d bytes and the error %v, want the %d bytes that were written", len(source), err, len(text))
	}
	size := w.cluster.Store().OwnerSize(DefaultTenant, work.Tenant(DefaultTenant))
	if size < schema.MaxSourceLen/2 || size > schema.MaxSourceLen*3/2 {
		t.Errorf("got a size of %d bytes, want about one copy of the %d bytes", size, len(text))
	}
}

func TestWriteSchema_RacingWriters(t *testing.T) {
	for _, isGuarded := range []bool{false, true} {
		w := newWorld(t)
		request := WriteSchemaRequest{Source: numberedSchema(3)}
		if isGuarded {
			request.IfUnchangedSince = w.touch("doc:a#viewer@user:ann")
		}
		// Another writer comes between this writer's view and its proposal.
		s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			if attempt == 1 {
				w.schema(numberedSchema(2))
			}
			return propose()
		})
		_, _, err := defaultTenant(t, s).Schemas().Write(t.Context(), Caller{Name: "ben"}, request)
		want := []string{"3 ben // version 3", "2 ann // version 2", "1 ann }"}
		if isGuarded {
			w.wantReason(err, "VERSION_CONFLICT/schema")
			want = want[1:]
		}
		if diff := cmp.Diff(want, w.schemaHistory()); diff != "" {
			t.Errorf("guarded: %v (-want +got):\n%s", isGuarded, diff)
		}
	}
}

func TestDiffSchema_PredictsTheRejectionOfAFullTenant(t *testing.T) {
	w := newWorld(t)
	const limit = 64 << 10
	w.setQuota(DefaultTenant, limit)
	large := docs + "\n//" + strings.Repeat("x", limit)
	d, err := w.open().Schemas().Diff(t.Context(), DiffSchemaRequest{Source: large, Consistency: Consistency{Mode: Latest}})
	if err != nil || d.Rejection == nil {
		t.Fatalf("got %+v and the error %v, want a refusal", d, err)
	}
	w.wantReason(d.Rejection, "TENANT_QUOTA_EXCEEDED")
	w.wantReason(w.trySchema(large), "TENANT_QUOTA_EXCEEDED")
}
