package iam

import (
	"io"
	"log/slog"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/tuple"
)

// fixture is a service whose data is written directly into its tenant, which is a fast
// way to create many resources and subjects.
type fixture struct {
	*Service
	t       testing.TB
	checker *check.Checker

	updates []authz.Update
	records []authz.RecordUpdate
}

func newFixture(t testing.TB, strict bool) *fixture {
	t.Helper()
	return newFixtureWith(t, strict, authz.Options{}, check.Options{})
}

func newFixtureWith(t testing.TB, strict bool, options authz.Options, cache check.Options) *fixture {
	t.Helper()
	quiet := slog.New(slog.NewTextHandler(io.Discard, nil))
	node, err := cluster.Open(t.Context(), cluster.Config{DataDir: t.TempDir(), MinFreeDisk: -1, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	checker, err := check.New(cache)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		checker.Close()
		if err := node.Store().Verify(); err != nil {
			t.Error(err)
		}
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	})
	s := New(Config{Service: authz.New(node, checker, options), Master: credential.NewMasterKey(), Strict: strict, Log: quiet})
	p := &fixture{Service: s, t: t, checker: checker}
	if err := s.tenant.Create(t.Context(), authz.Caller{Name: "test"}); err != nil {
		t.Fatal(err)
	}
	key := newSealedKey(s.config.Master, 1)
	p.put(signingKey, keyringRecord{key.ID, []sealedKey{key}})
	p.records = append(p.records, authz.RecordUpdate{Key: catalogKey, Value: shippedRecord()})
	p.commit(true)
	return p
}

func (f *fixture) put(key string, v any) {
	f.records = append(f.records, authz.RecordUpdate{Key: key, Value: encode(v)})
}

func (f *fixture) below(r, parent Resource) {
	f.updates = append(f.updates, authz.Update{Op: authz.Touch, Tuple: r.parentTuple(parent)})
}

func (f *fixture) grant(role string, who Subject, on Resource) {
	for _, t := range storedWith(BindingAt{on, Binding{RoleID: role, Subject: who}}.tuple()) {
		f.updates = append(f.updates, authz.Update{Op: authz.Touch, Tuple: t})
	}
}

// commit writes everything added since the last call.
func (f *fixture) commit(schema bool) {
	f.t.Helper()
	v, err := f.tenant.View(f.t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		f.t.Fatal(err)
	}
	w := authz.ReservedWrite{At: &v, Updates: f.updates, Records: f.records, WriteSchema: schema}
	if _, err := f.tenant.Commit(f.t.Context(), authz.Caller{Name: "test"}, w); err != nil {
		f.t.Fatal(err)
	}
	f.updates, f.records = nil, nil
}

func (f *fixture) addOrganization(id string) Resource {
	f.put(organizationKey(id), Organization{ID: id, About: About{Name: id}})
	return Resource{OrganizationKind, id}
}

func (f *fixture) addCloud(id string, in Resource) Resource {
	r := Resource{CloudKind, id}
	f.put(cloudKey(id), Cloud{ID: id, OrganizationID: in.ID, About: About{Name: id}})
	f.below(r, in)
	return r
}

func (f *fixture) addFolder(id string, in Resource) Resource {
	r := Resource{FolderKind, id}
	f.put(folderKey(id), Folder{ID: id, CloudID: in.ID, About: About{Name: id}})
	f.below(r, in)
	return r
}

func (f *fixture) addAccount(id string, in Resource) Subject {
	f.put(accountKey(id), Account{ID: id, FolderID: in.ID, About: About{Name: id}})
	f.below(Resource{ServiceAccountKind, id}, in)
	return Subject{ServiceAccount, id}
}

func (f *fixture) addUser(u User) Subject {
	f.put(userKey(u.ID), u)
	return u.Subject()
}

func (f *fixture) addGroup(id string, in Resource, members ...Subject) Subject {
	f.put(groupKey(id), Group{ID: id, OrganizationID: in.ID, About: About{Name: id}})
	f.below(Resource{GroupKind, id}, in)
	for _, m := range members {
		f.updates = append(f.updates, authz.Update{Op: authz.Touch, Tuple: memberOf(id, m)})
	}
	return Subject{GroupSubject, id}
}

// as returns a Call that is authenticated as the given subject.
func (f *fixture) as(who Subject) *Call {
	f.t.Helper()
	v, err := f.view(f.t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		f.t.Fatal(err)
	}
	ring, err := f.keyring(v)
	if err != nil {
		f.t.Fatal(err)
	}
	now := v.Time / 1e9
	return &Call{Token: ring.current.Sign(&credential.Claims{
		ID: credential.NewID("tok"), SubjectType: string(who.Type), SubjectID: who.ID, IssuedAt: now, ExpiresAt: now + 3600,
	})}
}

func memberOf(group string, who Subject) tuple.Tuple {
	return tuple.Tuple{Object: tuple.Object{Type: groupType, ID: group}, Relation: memberRelation, Subject: who.tuple()}
}

func deleted(t tuple.Tuple) authz.Update { return authz.Update{Op: authz.Delete, Tuple: t} }

func dropped(key string) authz.RecordUpdate { return authz.RecordUpdate{Key: key, Delete: true} }
