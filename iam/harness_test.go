package iam

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// keyPair is an authorized key. Tests share a few, because generating one is slow.
type keyPair struct{ private, public string }

func newKeyPair() keyPair {
	private, public, err := credential.GenerateKey(2048)
	if err != nil {
		panic(err)
	}
	return keyPair{private, public}
}

var (
	// rootKeys is the key pair of the account that Initialize creates.
	rootKeys  = sync.OnceValue(newKeyPair)
	otherKeys = sync.OnceValue(newKeyPair)
)

// testIAM is an initialized service on a real node with a clock that the test sets.
type testIAM struct {
	*Service
	*Initialized
	t     testing.TB
	node  *cluster.Node
	check *check.Checker
	// engine belongs to the Service that was opened first.
	engine *authz.Service
	clock  *atomic.Int64 // Unix nanoseconds
	full   atomic.Bool   // the node reports that its memory is full
	// owner is a call authenticated as the first account, which owns everything.
	owner *Call
}

// newEmptyIAM returns a testIAM that has not been initialized.
func newEmptyIAM(t testing.TB) *testIAM { return newEmptyIAMWith(t, cluster.Config{}) }

// newEmptyIAMWith returns an uninitialized testIAM whose node has the given configuration.
func newEmptyIAMWith(t testing.TB, c cluster.Config) *testIAM {
	t.Helper()
	s := &testIAM{t: t, clock: new(atomic.Int64)}
	s.clock.Store(time.Date(2026, 3, 14, 15, 9, 26, 0, time.UTC).UnixNano())
	used := func(bool) int64 {
		if s.full.Load() {
			return 67 << 20
		}
		return 1
	}
	c.MinFreeDisk = cmp.Or(c.MinFreeDisk, -1)
	c.Now = s.clock.Load
	c.MemoryLimit, c.MemoryUsed = 100<<20, used
	s.node = testnode.Open(t, c)
	s.check = testnode.Checker(t, check.Options{})
	t.Cleanup(func() {
		s.checkQuotaUsage()
		if err := s.node.Store().Verify(); err != nil {
			t.Error(err)
		}
	})
	s.Service = s.open(Config{Master: credential.NewMasterKey()})
	return s
}

// open returns a second Service on the same node, as a restarted process would create it.
func (ti *testIAM) open(c Config) *Service {
	c.Log = harness.Discard
	if c.Issuers == nil {
		c.Issuers = oidc.New(oidc.Config{AllowHosts: []string{"localhost"}, Now: func() time.Time { return time.Unix(0, ti.clock.Load()) }})
	}
	c.Service = authz.New(ti.node, ti.check, authz.Options{})
	if ti.engine == nil {
		ti.engine = c.Service
	}
	return New(c)
}

func newTestIAM(t testing.TB) *testIAM {
	t.Helper()
	s := newEmptyIAM(t)
	s.found()
	return s
}

func (ti *testIAM) found() {
	ti.t.Helper()
	var err error
	if ti.Initialized, err = ti.Initialize(ti.t.Context(), authz.Caller{Name: "test"}, InitializeRequest{PublicPEM: rootKeys().public}); err != nil {
		ti.t.Fatal(err)
	}
	ti.owner = ti.withKey(ti.KeyID, ti.AccountID, rootKeys())
}

// assertion signs a JWT with an account's key.
func (ti *testIAM) assertion(keyID, accountID string, k keyPair) string {
	ti.t.Helper()
	f := credential.KeyFile{ID: keyID, ServiceAccountID: accountID, PrivateKey: k.private}
	jwt, err := f.Assertion(time.Unix(0, ti.clock.Load()), credential.VendorAudience)
	if err != nil {
		ti.t.Fatal(err)
	}
	return jwt
}

// withKey returns a call with a token that was issued for a key.
func (ti *testIAM) withKey(keyID, accountID string, k keyPair) *Call {
	ti.t.Helper()
	token, _, err := ti.CreateToken(ti.t.Context(), &Call{}, ti.assertion(keyID, accountID, k))
	if err != nil {
		ti.t.Fatal(err)
	}
	return &Call{Token: token}
}

// as returns a Call that is authenticated as the given subject, with a token that needs no key.
func (ti *testIAM) as(who Subject) *Call {
	ti.t.Helper()
	v, err := ti.view(ti.t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		ti.t.Fatal(err)
	}
	ring, err := ti.keyring(v)
	if err != nil {
		ti.t.Fatal(err)
	}
	now := v.Time / 1e9
	return &Call{Token: ring.current.Sign(&credential.Claims{
		ID: credential.NewID("tok"), SubjectType: string(who.Type), SubjectID: who.ID, IssuedAt: now, ExpiresAt: now + 12*3600,
	})}
}

// pass advances the clock and runs maintenance.
func (ti *testIAM) pass(d time.Duration) {
	ti.t.Helper()
	ti.clock.Add(int64(d))
	if err := ti.maintain(ti.t.Context()); err != nil {
		ti.t.Fatal(err)
	}
}

// renew gives the owner a new token.
func (ti *testIAM) renew() { ti.owner = ti.withKey(ti.KeyID, ti.AccountID, rootKeys()) }

func (ti *testIAM) organization() Resource { return Resource{OrganizationKind, ti.OrganizationID} }
func (ti *testIAM) cloud() Resource        { return Resource{CloudKind, ti.CloudID} }
func (ti *testIAM) folder() Resource       { return Resource{FolderKind, ti.FolderID} }
func (ti *testIAM) root() Subject          { return Subject{ServiceAccount, ti.AccountID} }

// done fails the test unless a change has succeeded and is done.
func (ti *testIAM) done(op *Operation, err error) *Operation {
	ti.t.Helper()
	if err != nil {
		ti.t.Fatal(err)
	}
	if !op.Done || op.Token == "" {
		ti.t.Fatalf("got operation %+v, want a finished one with a consistency token", op)
	}
	return op
}

// rejects fails the test unless err is an *Error with a message and this reason.
func (ti *testIAM) rejects(reason string, err error) {
	ti.t.Helper()
	_ = ti.rejection(reason, err)
}

// rejection returns err as an *Error. It fails the test unless err has a message and this reason.
func (ti *testIAM) rejection(reason string, err error) *Error {
	ti.t.Helper()
	e, ok := errors.AsType[*Error](err)
	if !ok {
		ti.t.Fatalf("got the error %v, want %s", err, reason)
	}
	if harness.DetailedReason(e.Reason, e.ClientMetadata()) != reason || e.Message == "" || !e.Reason.IsKnown() {
		ti.t.Fatalf("got the error %s (%v), want %s", e.Reason, e, reason)
	}
	return e
}

func (ti *testIAM) newFolder(name string) Resource {
	ti.t.Helper()
	return ti.done(ti.CreateFolder(ti.t.Context(), ti.owner, ti.CloudID, About{Name: name})).Resource
}

// newAccount creates an account in a folder with roles on that folder.
func (ti *testIAM) newAccount(name string, in Resource, roles ...string) Subject {
	ti.t.Helper()
	op := ti.done(ti.CreateAccount(ti.t.Context(), ti.owner, in.ID, About{Name: name}, 0))
	who := Subject{ServiceAccount, op.Resource.ID}
	for _, r := range roles {
		ti.give(r, who, in)
	}
	return who
}

func (ti *testIAM) newUser(login string) Subject {
	ti.t.Helper()
	op := ti.done(ti.AddUser(ti.t.Context(), ti.owner, ti.OrganizationID, User{Type: UserAccount, Login: login}))
	return op.User.Subject()
}

func (ti *testIAM) newGroup(name string, members ...Subject) *Group {
	ti.t.Helper()
	g := ti.done(ti.CreateGroup(ti.t.Context(), ti.owner, ti.OrganizationID, About{Name: name})).Group
	if len(members) > 0 {
		var deltas []MemberDelta
		for _, m := range members {
			deltas = append(deltas, MemberDelta{Member: m})
		}
		ti.done(ti.UpdateGroupMembers(ti.t.Context(), ti.owner, g.ID, deltas))
	}
	return g
}

func (ti *testIAM) give(role string, who Subject, on Resource) {
	ti.t.Helper()
	ti.done(ti.UpdateBindings(ti.t.Context(), ti.owner, on, []BindingDelta{{Binding: Binding{RoleID: role, Subject: who}}}))
}

// can reports whether a subject has a permission now.
func (ti *testIAM) can(who Subject, permission string, on Resource) bool {
	ti.t.Helper()
	v, caller, err := ti.read(ti.t.Context(), ti.as(who))
	if err != nil {
		ti.t.Fatal(err)
	}
	ok, err := caller.allows(ti.t.Context(), v, permission, on)
	if err != nil {
		ti.t.Fatal(err)
	}
	return ok
}

// checkQuotaUsage compares the usage of all quotas with the resources that exist.
func (ti *testIAM) checkQuotaUsage() {
	ti.t.Helper()
	v, err := ti.view(context.Background(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return // not initialized
	}
	lacks, err := ti.uncounted(context.Background(), v)
	if err != nil {
		ti.t.Fatal(err)
	}
	for key, n := range lacks {
		if n != 0 {
			ti.t.Errorf("%s: got a counter that is too low by %d, want the number of existing resources", key, n)
		}
	}
}

// now returns the newest view.
func (ti *testIAM) now() *authz.ReservedView {
	ti.t.Helper()
	v, err := ti.view(ti.t.Context(), authz.Consistency{Mode: authz.Latest})
	if err != nil {
		ti.t.Fatal(err)
	}
	return v
}

// uncounted returns, for each quota counter, how many existing resources the counter is missing.
func (s *Service) uncounted(ctx context.Context, v *authz.ReservedView) (map[string]int64, error) {
	c := s.systemChange(ctx, v)
	lacks := map[string]int64{}
	lack := func(key string) {
		if _, known := lacks[key]; !known {
			n, _ := numberAt(v, key)
			lacks[key] = -n
		}
	}
	for t := range v.Tuples(tuple.Filter{Type: resourceType, Relation: parentRelation}) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		for _, q := range quotas {
			if r := resourceOf(t.Object.ID); r.Kind == q.scope {
				lack(q.usageKey(r.ID))
			}
		}
		if q, scope := c.quotaFor(t); q != nil {
			lack(q.usageKey(scope))
			lacks[q.usageKey(scope)]++
		}
	}
	return lacks, nil
}
