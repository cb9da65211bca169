package iam

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// moveWorld has a registry with a repository in the first folder, and an empty second folder.
type moveWorld struct {
	*testIAM
	registry, repository, second Resource
}

func newMoveWorld(t *testing.T) *moveWorld {
	s := newTestIAM(t)
	w := &moveWorld{s, Resource{"container-registry.registry", "r"}, Resource{"container-registry.repository", "p"}, s.newFolder("second")}
	s.done(s.Register(t.Context(), s.owner, w.registry, s.folder(), RunsAs{}))
	s.done(s.Register(t.Context(), s.owner, w.repository, w.registry, RunsAs{}))
	return w
}

func (w *moveWorld) move(r, to Resource) error {
	_, err := w.Move(w.t.Context(), w.owner, r, to.ID)
	return err
}

func TestMove_KeepsOwnBindingsAndChangesInheritedOnes(t *testing.T) {
	w := newMoveWorld(t)
	before, after, own := w.newUser("before"), w.newUser("after"), w.newUser("own")
	w.give("viewer", before, w.folder())
	w.give("viewer", after, w.second)
	w.giveFor(time.Hour, "viewer", own, w.registry)
	for range 2 {
		w.done(w.Move(t.Context(), w.owner, w.registry, w.second.ID))
		for who, want := range map[Subject]bool{before: false, after: true, own: true} {
			if got := w.can(who, "viewer", w.repository); got != want {
				t.Errorf("%s: got %v, want %v", who, got, want)
			}
		}
	}
	w.done(w.DeleteFolder(t.Context(), w.owner, w.second.ID, 1))
	if resourceExists(w.now(), w.repository) {
		t.Error("got a repository after the deletion of its new folder, want none")
	}
}

func TestMove_NeedsARegistrarAndAUserWhoManagesBothFolders(t *testing.T) {
	w := newMoveWorld(t)
	registrar, ann := w.newAccount("registrar", w.folder()), w.newUser("ann")
	w.done(w.AddRegistrar(t.Context(), w.owner, Registrar{"container-registry", registrar.ID}))
	forAnn := func() *Call { return &Call{Token: w.as(registrar).Token, UserToken: w.as(ann).Token} }
	move := func(call *Call) error {
		_, err := w.Move(t.Context(), call, w.registry, w.second.ID)
		return err
	}
	w.rejects("PERMISSION_DENIED", move(w.as(registrar)))
	w.give("admin", registrar, w.cloud())
	w.give("editor", ann, w.cloud())
	w.giveFor(time.Minute, "admin", ann, w.second)
	w.rejects("PERMISSION_DENIED", move(forAnn()))
	w.pass(time.Minute)
	w.give("admin", ann, w.folder())
	w.rejects("PERMISSION_DENIED", move(forAnn()))
	w.give("admin", ann, w.second)
	w.rejects("CALLER_NOT_REGISTRAR", move(w.as(ann)))
	if err := move(forAnn()); err != nil {
		t.Fatal(err)
	}
}

func TestMove_StrictGrantsNoMoreThanTheCallerHolds(t *testing.T) {
	w := newMoveWorld(t)
	w.config.Strict = true
	ann := w.newUser("ann")
	w.give("resource-manager.admin", ann, w.cloud())
	w.give("container-registry.editor", ann, w.second)
	forAnn := func() *Call { return &Call{Token: w.owner.Token, UserToken: w.as(ann).Token} }
	_, err := w.Move(t.Context(), forAnn(), w.registry, w.second.ID)
	w.rejects("PERMISSION_DENIED", err)
	w.give("container-registry.editor", ann, w.registry)
	w.done(w.Move(t.Context(), forAnn(), w.registry, w.second.ID))
}

func TestMove_RejectsWhatCannotMove(t *testing.T) {
	w := newMoveWorld(t)
	account := w.newAccount("a", w.folder())
	w.rejects("INVALID_FIELD", w.move(accountResource(account), w.second))
	w.rejects("RESOURCE_NOT_FOUND", w.move(Resource{"compute.disk", "none"}, w.second))

	vm := Resource{"compute.instance", "vm"}
	w.done(w.Register(t.Context(), w.owner, vm, w.folder(), RunsAs{AccountID: account.ID}))
	w.rejects("INVALID_STATE/folder_mismatch", w.move(vm, w.second))
	w.done(w.UpdateResource(t.Context(), w.owner, w.repository, RunsAs{AccountID: account.ID}, []string{FieldAccount}))
	w.rejects("INVALID_STATE/folder_mismatch", w.move(w.registry, w.second))
	w.done(w.UpdateResource(t.Context(), w.owner, w.repository, RunsAs{}, []string{FieldAccount}))

	w.done(w.Move(t.Context(), w.owner, w.repository, w.second.ID))
	if _, err := w.DeleteFolder(t.Context(), w.owner, w.second.ID, 0); err != nil {
		t.Fatal(err)
	}
	w.rejects("RESOURCE_BEING_DELETED", w.move(w.registry, w.second))
	w.rejects("RESOURCE_BEING_DELETED", w.move(w.repository, w.folder()))
}

func TestMove_ConflictsWithConcurrentChanges(t *testing.T) {
	w := newMoveWorld(t)
	ctx := t.Context()
	runsAs, fields := RunsAs{AccountID: w.newAccount("a", w.folder()).ID}, []string{FieldAccount}
	third := w.newFolder("third")
	wantConflict := func(what string, commit func() error) {
		t.Helper()
		if err := commit(); !isConflict(err) {
			t.Fatalf("%s: got %v, want a conflict", what, err)
		}
	}
	prepareMove := func() func() error {
		return w.prepare(w.owner, func(c *change) error { return c.move(w.registry, w.second) })
	}
	for _, r := range []Resource{w.registry, w.repository} {
		commit := prepareMove()
		w.done(w.UpdateResource(ctx, w.owner, r, runsAs, fields))
		wantConflict(fmt.Sprint(r, " gets an account"), commit)
		w.done(w.UpdateResource(ctx, w.owner, r, RunsAs{}, fields))
	}

	child := Resource{w.repository.Kind, "new"}
	commit := prepareMove()
	w.done(w.Register(ctx, w.owner, child, w.registry, runsAs))
	wantConflict("a child with an account is registered", commit)
	w.done(w.Unregister(ctx, w.owner, child))

	register := w.prepare(w.owner, func(c *change) error { return c.register(child, w.registry, runsAs) })
	commit = prepareMove()
	w.done(w.Move(ctx, w.owner, w.registry, third.ID))
	wantConflict("another move", commit)
	wantConflict("the parent of a new resource is moved", register)

	// The deletion job of a resource with many bindings removes its parent last.
	w.done(w.Unregister(ctx, w.owner, w.repository))
	commit = prepareMove()
	if err := w.prepare(w.owner, func(c *change) error {
		c.saveJob(&deletion{Resource: w.registry})
		return nil
	})(); err != nil {
		t.Fatal(err)
	}
	wantConflict("the resource is being unregistered", commit)
	w.rejects("RESOURCE_BEING_DELETED", w.move(w.registry, w.second))
}

func TestMove_IsInTheEventsOfBothFolders(t *testing.T) {
	w := newMoveWorld(t)
	third := w.newFolder("third")
	w.done(w.Move(t.Context(), w.owner, w.registry, w.second.ID))
	for folder, want := range map[Resource][]Resource{w.folder(): {w.folder()}, w.second: {w.second}, third: nil} {
		auditor := w.newUser("auditor-" + folder.ID)
		w.give("admin", auditor, folder)
		for call, q := range map[*Call]EventQuery{w.owner: {On: folder}, w.as(auditor): {}} {
			page, err := w.Events(t.Context(), call, q)
			if err != nil {
				t.Fatal(err)
			}
			var got []Resource
			for _, e := range page.Events {
				if e.Kind == "MoveResource" {
					got = append(got, e.Path[1])
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s, query %v: got moves in %v, want %v", folder, q.On, got, want)
			}
		}
	}
}
