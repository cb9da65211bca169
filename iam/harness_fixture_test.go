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

func (p *fixture) put(key string, v any) {
	p.records = append(p.records, authz.RecordUpdate{Key: key, Value: encode(v)})
}

func (p *fixture) below(r, parent Resource) {
	p.updates = append(p.updates, authz.Update{Op: authz.Touch, Tuple: r.parentTuple(parent)})
}

func (p *fixture) grant(role string, who Subject, on Resource) {
	for _, t := range storedWith(BindingAt{on, Binding{RoleID: role, Subject: who}}.tuple()) {
		p.updates = append(p.updates, authz.Update{Op: authz.Touch, Tuple: t})
	}
}

// commit writes everything added since the last call.
func (p *fixture) commit(schema bool) {
	p.t.Helper()
	v, err := p.tenant.View(p.t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		p.t.Fatal(err)
	}
	w := authz.ReservedWrite{At: &v, Updates: p.updates, Records: p.records, WriteSchema: schema}
	if _, err := p.tenant.Commit(p.t.Context(), authz.Caller{Name: "test"}, w); err != nil {
		p.t.Fatal(err)
	}
	p.updates, p.records = nil, nil
}

func (p *fixture) addOrganization(id string) Resource {
	p.put(organizationKey(id), Organization{ID: id, About: About{Name: id}})
	return Resource{OrganizationKind, id}
}

func (p *fixture) addCloud(id string, in Resource) Resource {
	r := Resource{CloudKind, id}
	p.put(cloudKey(id), Cloud{ID: id, OrganizationID: in.ID, About: About{Name: id}})
	p.below(r, in)
	return r
}

func (p *fixture) addFolder(id string, in Resource) Resource {
	r := Resource{FolderKind, id}
	p.put(folderKey(id), Folder{ID: id, CloudID: in.ID, About: About{Name: id}})
	p.below(r, in)
	return r
}

func (p *fixture) addAccount(id string, in Resource) Subject {
	p.put(accountKey(id), Account{ID: id, FolderID: in.ID, About: About{Name: id}})
	p.below(Resource{ServiceAccountKind, id}, in)
	return Subject{ServiceAccount, id}
}

func (p *fixture) addUser(u User) Subject {
	p.put(userKey(u.ID), u)
	return u.Subject()
}

func (p *fixture) addGroup(id string, in Resource, members ...Subject) Subject {
	p.put(groupKey(id), Group{ID: id, OrganizationID: in.ID, About: About{Name: id}})
	p.below(Resource{GroupKind, id}, in)
	for _, m := range members {
		p.updates = append(p.updates, authz.Update{Op: authz.Touch, Tuple: memberOf(id, m)})
	}
	return Subject{GroupSubject, id}
}

// as returns a Call that is authenticated as the given subject.
func (p *fixture) as(who Subject) *Call {
	p.t.Helper()
	v, err := p.view(p.t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		p.t.Fatal(err)
	}
	ring, err := p.keyring(v)
	if err != nil {
		p.t.Fatal(err)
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
