package iam

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/tuple"
)

// A countedContext cancels itself after a given number of calls to Err. It therefore ends in the middle of a
// request, regardless of the speed of the machine.
type countedContext struct {
	context.Context
	cancel context.CancelFunc
	left   atomic.Int64
}

func cancelAfter(t *testing.T, polls int64) *countedContext {
	c := &countedContext{}
	c.Context, c.cancel = context.WithCancel(t.Context())
	t.Cleanup(c.cancel)
	c.left.Store(polls)
	return c
}

func (c *countedContext) Err() error {
	if c.left.Add(-1) < 0 {
		c.cancel()
	}
	return c.Context.Err()
}

// storeMany calls add n times, and stores what it adds without any checks.
func (ti *testIAM) storeMany(n int, add func(c *change, id string)) {
	ti.t.Helper()
	const perCommand = 500
	for first := 0; first < n; first += perCommand {
		c := ti.systemChange(ti.t.Context(), ti.now())
		for i := first; i < min(first+perCommand, n); i++ {
			add(c, fmt.Sprintf("many%016d", i))
		}
		if _, err := ti.tenant.Commit(ti.t.Context(), maintenanceCaller, c.write); err != nil {
			ti.t.Fatal(err)
		}
	}
}

func bindingTuple(on Resource, role string, who Subject) tuple.Tuple {
	return tuple.Tuple{Object: on.object(), Relation: catalog.RelationOf(role), Subject: who.tuple()}
}

// Calls whose work grows with the organization must yield in proportion to that work, and must stop when
// their context is canceled.
func TestLargeOrganization_CallsEndWithTheirRequest(t *testing.T) {
	const n, minPolls = 2000, 2000 / 64
	w := newStaff(t, Federation{}, "")
	robot := w.newAccount("robot", w.folder())
	group := w.newGroup("all")

	w.storeMany(n, func(c *change, id string) {
		for kind, parent := range map[string]Resource{
			CloudKind: w.organization(), GroupKind: w.organization(), FederationKind: w.organization(), FolderKind: w.cloud(),
			ServiceAccountKind: w.folder(), WorkloadFederationKind: w.folder(),
		} {
			r := Resource{kind, id}
			c.add(r.parentTuple(parent))
			if kind == ServiceAccountKind {
				c.put(namedRecord(r), Account{ID: id, FolderID: w.FolderID, About: About{Name: id}})
			}
		}

		user := Subject{FederatedUser, id}
		c.add(userTuple(w.organization(), user))
		c.add(userTuple(w.Federation.resource(), user))
		c.add(tuple.Tuple{Object: group.members(), Relation: memberRelation, Subject: user.tuple()})
		c.add(bindingTuple(Resource{FolderKind, id}, "viewer", robot))
	})

	s, owner, page := w.Service, w.owner, Page{}
	for name, call := range map[string]func(context.Context) error{
		"Clouds":   func(ctx context.Context) error { return errorOfList(s.Clouds(ctx, owner, "", "", page)) },
		"Folders":  func(ctx context.Context) error { return errorOfList(s.Folders(ctx, owner, w.CloudID, "", page)) },
		"Accounts": func(ctx context.Context) error { return errorOfList(s.Accounts(ctx, owner, w.FolderID, "", page)) },
		"Groups":   func(ctx context.Context) error { return errorOfList(s.Groups(ctx, owner, w.OrganizationID, "", page)) },
		"Federations": func(ctx context.Context) error {
			return errorOfList(s.Federations(ctx, owner, w.OrganizationID, "", page))
		},
		"WorkloadFederations": func(ctx context.Context) error {
			return errorOfList(s.WorkloadFederations(ctx, owner, w.FolderID, page))
		},
		"Resources": func(ctx context.Context) error {
			return errorOfList(s.Resources(ctx, owner, w.folder(), "compute.instance", page))
		},
		"Users": func(ctx context.Context) error { return errorOfList(s.Users(ctx, owner, w.OrganizationID, page)) },
		"FederationUsers": func(ctx context.Context) error {
			return errorOfList(s.FederationUsers(ctx, owner, w.Federation.ID, "", page))
		},
		"GroupMembers": func(ctx context.Context) error { return errorOfList(s.GroupMembers(ctx, owner, group.ID, page)) },
		"Review": func(ctx context.Context) error {
			return errorOfList(s.Review(ctx, owner, ReviewQuery{OrganizationID: w.OrganizationID, Page: page}))
		},
		"ResolveName": func(ctx context.Context) error {
			_, err := s.ResolveName(ctx, owner, ServiceAccountKind, "robot")
			return err
		},
		"SearchSubjects": func(ctx context.Context) error {
			return errorOfList(s.SearchSubjects(ctx, owner, w.OrganizationID, "a", page))
		},
		"What": func(ctx context.Context) error {
			return errorOfList(s.SubjectGrants(ctx, owner, robot, Resource{}, page))
		},
		"SubjectBindings": func(ctx context.Context) error {
			return errorOfList(s.SubjectBindings(ctx, owner, robot.ID, w.OrganizationID, page))
		},
		"AllowedResources": func(ctx context.Context) error {
			return errorOfList(s.AllowedResources(ctx, owner, AllowedQuery{w.root(), "viewer", "compute.disk", w.organization()}, page))
		},
		"CreateKey": func(ctx context.Context) error { return s.authorizeCreateKey(ctx, owner, robot.ID) },
	} {
		whole := cancelAfter(t, 1<<30)
		err := call(whole)
		polls := 1<<30 - whole.left.Load()
		if err != nil || polls < minPolls {
			t.Errorf("%s: got %v after %d pauses, want success after at least %d", name, err, polls, minPolls)
			continue
		}

		half := cancelAfter(t, polls/2)
		w.rejects("CANCELED", call(half))
		if late := -half.left.Load(); late > 3 {
			t.Errorf("%s: got %d pauses after the cancellation, want at most 3", name, late)
		}
	}

	s.tenant.Scheduler().Memory.Size = 100 * n
	w.rejects("REQUEST_TOO_LARGE/query_memory", errorOfList(s.SubjectGrants(t.Context(), owner, robot, Resource{}, page)))
}

func errorOfList[T any](_ []T, _ string, err error) error { return err }

// Any organization can grant roles to the public groups, which include the callers of all other
// organizations.
func TestLargeOrganization_PublicBindingsDoNotSlowTheSearchesOfOthers(t *testing.T) {
	const n = 2000
	s := newTestIAM(t)
	s.storeMany(n, func(c *change, id string) {
		c.add(bindingTuple(Resource{FolderKind, id}, "viewer", Subject{System, AllUsers}))
	})
	if _, _, err := s.SearchSubjects(cancelAfter(t, n/10), s.owner, s.OrganizationID, "a", Page{}); err != nil {
		t.Errorf("got %v, want success within %d pauses", err, n/10)
	}
	robot := s.newAccount("robot", s.folder(), "viewer")
	_, _, err := s.SearchSubjects(cancelAfter(t, n/10), s.as(robot), s.OrganizationID, "a", Page{})
	s.rejects("PERMISSION_DENIED", err)

	public := Subject{System, AllAuthenticatedUsers}
	s.give("auditor", public, s.cloud())
	got, _, err := s.SubjectBindings(cancelAfter(t, n/10), s.owner, robot.ID, s.OrganizationID, Page{})
	want := []BindingAt{{s.cloud(), Binding{RoleID: "auditor", Subject: public}}, {s.folder(), Binding{RoleID: "viewer", Subject: robot}}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v within %d pauses", got, err, want, n/10)
	}
}
