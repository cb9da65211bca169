package store

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/tuple"
)

var restoring = tenantname.Name("old").Restoring()

// restoringTenant returns several stores with different compaction settings. Each has a tenant that is
// being restored and was written at revisions 3 to 12.
func restoringTenant(t *testing.T) map[string]*Store {
	t.Helper()
	stores := map[string]*Store{
		"plain":      New(Options{CollectMin: 1 << 30}),
		"collecting": New(Options{CollectMin: 1, CollectPercent: 1}),
		"copying":    New(Options{CollectMin: 1, CollectPercent: 1, copyStep: 1}),
	}
	for _, s := range stores {
		apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", ClusterSecret: secret, Tenant: "default"})
		apply(t, s, 2, Command{Kind: KindCreateTenant, Tenant: restoring})
		for rev := uint64(3); rev <= 12; rev++ {
			c := write(t, OpTouch, fmt.Sprintf("doc:%d#viewer@user:x", rev), fmt.Sprintf("doc:a#viewer@user:x[ip:{\"n\":%d}]", rev))
			c.Tenant = restoring
			apply(t, s, rev, c)
		}
		apply(t, s, 13, Command{Kind: KindHorizon, Horizon: 8})
	}
	return stores
}

func TestOpenTenant_RenamesARestoredTenant(t *testing.T) {
	var hashes []string
	for name, s := range restoringTenant(t) {
		want := content(t, s, restoring, 13)
		if outs := apply(t, s, 14, Command{Kind: KindOpenTenant, Tenant: "old", Incarnation: 2}); outs[0].Code != OK {
			t.Fatal(name, outs[0].Err())
		}
		c := write(t, OpDelete, "doc:3#viewer@user:x")
		c.Tenant = "old"
		apply(t, s, 15, c)
		apply(t, s, 16, Command{Kind: KindHorizon, Horizon: 14})
		for _, s := range []*Store{s, restored(t, s)} {
			if diff := cmp.Diff(want, content(t, s, "old", 14)); diff != "" || len(want) != 11 {
				t.Errorf("%s, %d tuples:\n%s", name, len(want), diff)
			}
			if got := len(content(t, s, "old", 0)); got != 10 {
				t.Errorf("%s: got %d tuples after a deletion, want 10", name, got)
			}
			if info, ok := s.Tenant("old"); !ok || info.Incarnation != 14 {
				t.Errorf("%s: got the tenant %+v, want incarnation 14", name, info)
			}
			if _, ok := s.Tenant(restoring); ok {
				t.Errorf("%s: the old name is still there", name)
			}
			if err := s.Verify(); err != nil {
				t.Error(name, err)
			}
			_, hash := s.Hash()
			hashes = append(hashes, fmt.Sprint(hash))
		}
	}
	for _, hash := range hashes {
		if hash != hashes[0] {
			t.Errorf("got the hash %x, want %x as in the first store", hash, hashes[0])
		}
	}
}

// A restored tenant must reject views at revisions before it was opened, because they would lack tuples.
func TestOpenTenant_HasNoViewsFromBefore(t *testing.T) {
	s := restoringTenant(t)["plain"]
	apply(t, s, 14, Command{Kind: KindOpenTenant, Tenant: "old"})
	for name, s := range map[string]*Store{"same": s, "restored": restored(t, s)} {
		for rev := uint64(8); rev < 14; rev++ {
			if _, err := s.View("old", rev); !errors.Is(err, ErrHorizon) {
				t.Errorf("%s: view at %d: got %v, want ErrHorizon", name, rev, err)
			}
		}
		if _, err := s.View("old", 14); err != nil {
			t.Error(name, err)
		}
	}
}

func TestOpenTenant_Rejects(t *testing.T) {
	s := restoringTenant(t)["plain"]
	apply(t, s, 14, Command{Kind: KindCreateTenant, Tenant: "taken"}, Command{Kind: KindCreateTenant, Tenant: tenantname.Name("taken").Restoring()})
	outs := apply(t, s, 15,
		Command{Kind: KindOpenTenant, Tenant: "taken"},
		Command{Kind: KindOpenTenant, Tenant: "none"},
		Command{Kind: KindOpenTenant, Tenant: "old", Incarnation: 3},
		Command{Kind: KindOpenTenant, Tenant: ""})
	if diff := cmp.Diff([]Code{CodeTenantExists, CodeTenantUnknown, CodeTenantIncarnation, CodeInvalid}, codes(outs)); diff != "" {
		t.Error(diff)
	}
	for _, name := range []string{"taken", tenantname.Name("taken").Restoring(), restoring} {
		if _, ok := s.Tenant(name); !ok {
			t.Errorf("tenant %s is gone", name)
		}
	}
}

// Only the final name counts toward the length, so even the longest name can be restored.
func TestValidTenant_AllowsLongNamesWhileRestoring(t *testing.T) {
	longest := strings.Repeat("a", MaxTenantName)
	for name, want := range map[string]bool{
		longest:                              true,
		longest + "a":                        false,
		tenantname.Name(longest).Restoring(): true,
		tenantname.Name(longest).Restoring() + "a": false,
		tenantname.RestoringPrefix:                 false,
	} {
		if ValidTenant(name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}

func TestRestoreTenant_OmitsOthers(t *testing.T) {
	s := restoringTenant(t)["plain"]
	apply(t, s, 14, write(t, OpTouch, "doc:b#viewer@user:y"), Command{Kind: KindOpenTenant, Tenant: "old"},
		Command{Kind: KindWrite, Tenant: "old", Records: []RecordUpdate{{Key: SchemaRecord, Value: []byte("text")}}})
	var file bytes.Buffer
	if _, err := s.Capture().WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	part := New(Options{})
	if err := part.RestoreTenant(bytes.NewReader(file.Bytes()), "old"); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(content(t, s, "old", 0), content(t, part, "old", 0)); diff != "" {
		t.Error(diff)
	}
	v, err := part.View("old", 0)
	if err != nil {
		t.Fatal(err)
	}
	if text, _, _ := v.Record(SchemaRecord); string(text) != "text" {
		t.Errorf("got the schema %q, want \"text\"", text)
	}
	if got := part.Tenants(); len(got) != 1 {
		t.Errorf("got the tenants %v, want one", got)
	}
	if err := New(Options{}).RestoreTenant(bytes.NewReader(file.Bytes()[:file.Len()-1]), "old"); err == nil {
		t.Error("a truncated snapshot was accepted")
	}
}

func TestSetCluster_ChangesOnlyTheCluster(t *testing.T) {
	s := restoringTenant(t)["plain"]
	apply(t, s, 14, Command{Kind: KindIncarnation, NewIncarnation: 5})
	want := content(t, s, restoring, 0)
	s.SetCluster("d", []byte("fedcba9876543210"))
	s = restored(t, s)
	if id, incarnation := s.Cluster(); id != "d" || incarnation != 1 || string(s.Secret()) != "fedcba9876543210" {
		t.Errorf("got cluster %s, incarnation %d and secret %s, want d, 1 and fedcba9876543210", id, incarnation, s.Secret())
	}
	if diff := cmp.Diff(want, content(t, s, restoring, 0)); diff != "" || s.Revision() != 14 {
		t.Errorf("revision %d\n%s", s.Revision(), diff)
	}
}

func TestStored_FindsTuplesByKey(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch,
		"doc:a#viewer@user:x[ip]", "doc:a#viewer@user:*", "doc:a#viewer@group:g#member", "doc:a#viewer@user:z[expiration:1970-01-01T00:30:00Z]"))
	apply(t, s, 3, write(t, OpDelete, "doc:a#viewer@user:x"))
	for _, c := range []struct {
		key  string
		rev  uint64
		want string
	}{
		{"doc:a#viewer@user:x", 2, "doc:a#viewer@user:x[ip]"},
		{"doc:a#viewer@user:x", 3, ""},
		{"doc:a#viewer@user:*", 3, "doc:a#viewer@user:*"},
		{"doc:a#viewer@group:g#member", 3, "doc:a#viewer@group:g#member"},
		{"doc:a#viewer@group:g", 3, ""},
		{"doc:a#viewer@user:z", 3, "doc:a#viewer@user:z[expiration:1970-01-01T00:30:00Z]"},
		{"doc:a#editor@user:x", 3, ""},
		{"doc:b#viewer@user:x", 3, ""},
	} {
		v, err := s.View("default", c.rev)
		if err != nil {
			t.Fatal(err)
		}
		got, ok := v.Stored(parse(t, c.key).Key())
		want := tuple.Tuple{}
		if c.want != "" {
			want = parse(t, c.want)
		}
		if ok != (c.want != "") || got != want {
			t.Errorf("%s at %d: got %v (found: %v), want %q", c.key, c.rev, got, ok, c.want)
		}
	}
}

func TestOpenTenant_RequiresTheVerifiedData(t *testing.T) {
	inRestore := func(c Command) Command {
		c.Tenant = restoring
		return c
	}
	for name, c := range map[string]struct {
		between Command
		want    Code
	}{
		"a new tuple":      {inRestore(write(t, OpTouch, "doc:new#viewer@user:x")), CodePrecondition},
		"a deletion":       {inRestore(write(t, OpDelete, "doc:3#viewer@user:x")), CodePrecondition},
		"a record":         {inRestore(Command{Kind: KindWrite, Records: []RecordUpdate{{Key: "k", Value: []byte("v")}}}), CodePrecondition},
		"the lost history": {Command{Kind: KindHorizon, Horizon: 13}, CodePrecondition},
		"another tenant":   {write(t, OpTouch, "doc:new#viewer@user:x"), OK},
	} {
		open := Command{Kind: KindOpenTenant, Tenant: "old", VerifiedAt: 12}
		for kind, s := range restoringTenant(t) {
			other := restored(t, s)
			apply(t, other, 14, c.between)
			inSameEntry, afterSnapshot := apply(t, s, 14, c.between, open)[1], apply(t, restored(t, other), 15, open)[0]
			if inSameEntry.Code != c.want || afterSnapshot.Code != c.want {
				t.Errorf("%s, %s: got %q in the same entry and %q after a snapshot, want %q", name, kind, inSameEntry.Code, afterSnapshot.Code, c.want)
			}
		}
	}
}
