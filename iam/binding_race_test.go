package iam

import (
	"fmt"
	"sync"
	"testing"
)

// attempt evaluates a change with decide, then runs concurrent, and only then commits the change.
// It simulates a race with another change.
func (o *sampleOrg) attempt(by Subject, decide func(c *change) error, concurrent func()) error {
	o.t.Helper()
	c, err := o.begin(o.t.Context(), o.as(by))
	if err != nil {
		o.t.Fatal(err)
	}
	c.op = &Operation{ID: "op", Done: true}
	if err := decide(c); err != nil {
		o.t.Fatal(err)
	}
	concurrent()
	_, err = o.tenant.Commit(o.t.Context(), c.auditCaller(), c.write)
	return err
}

func (o *sampleOrg) adds(on Resource, b Binding) func(c *change) error {
	return func(c *change) error {
		d, err := c.beginBindings(on)
		if err != nil {
			return err
		}
		return d.update([]BindingDelta{{Binding: b}})
	}
}

func (o *sampleOrg) wantConflict(what string, err error) {
	o.t.Helper()
	if !isConflict(err) {
		o.t.Errorf("%s: %v, want a conflict", what, err)
	}
}

// The commit fails if data that its authorization relied on has changed in the meantime.
func TestUpdateBindings_FailIfTheirBasisChanges(t *testing.T) {
	w := newSampleOrg(t, false)
	try := func(what string, concurrent func()) {
		w.wantConflict(what, w.attempt(w.admin, w.adds(w.folder, Binding{RoleID: "viewer", Subject: w.nobody}), concurrent))
	}
	try("the granter's role is revoked", func() { w.rejected(w.update(w.cloudOwner, w.folder, minus("admin", w.admin)), "") })
	w.rejected(w.update(w.cloudOwner, w.folder, plus("admin", w.admin)), "")
	try("the granter is suspended", func() {
		w.put(disabledKey("admin"), map[string]bool{"suspended": true})
		w.commit(false)
	})
	w.records = append(w.records, dropped(disabledKey("admin")))
	w.commit(false)
	try("the subject is deleted", func() {
		w.records = append(w.records, dropped(accountKey("nobody")))
		w.commit(false)
	})
	w.nobody = w.addAccount("nobody", w.folder)
	w.commit(false)
	try("the resource moves", func() {
		w.updates = append(w.updates, deleted(w.folder.parentTuple(w.cloud)))
		w.commit(false)
	})
}

func TestUpdateBindings_FailIfTheGranterLeavesTheGroup(t *testing.T) {
	w := newSampleOrg(t, false)
	member := w.addAccount("member", w.folder)
	crew := w.addGroup("admins", w.org, member)
	w.grant("admin", crew, w.folder)
	w.commit(false)
	w.wantConflict("he leaves the group", w.attempt(member, w.adds(w.folder, Binding{RoleID: "viewer", Subject: w.nobody}), func() {
		w.updates = append(w.updates, deleted(memberOf("admins", member)))
		w.commit(false)
	}))
}

func TestSetBindings_FailsAfterAConcurrentAddition(t *testing.T) {
	w := newSampleOrg(t, false)
	sets := func(c *change) error {
		d, err := c.beginBindings(w.folder)
		if err != nil {
			return err
		}
		return d.set([]Binding{{RoleID: "admin", Subject: w.admin}})
	}
	w.wantConflict("one is added", w.attempt(w.admin, sets, func() { w.rejected(w.update(w.cloudOwner, w.folder, plus("viewer", w.ann)), "") }))
	w.wantConflict("one that stays is removed", w.attempt(w.cloudOwner, sets, func() {
		w.rejected(w.update(w.cloudOwner, w.folder, minus("admin", w.admin)), "")
	}))
}

// SetBindings races with an update that adds a binding. The binding must either remain, or be
// reported as removed by SetBindings.
func TestSetBindings_AgainstUpdates(t *testing.T) {
	w := newSampleOrg(t, false)
	for round := range 10 {
		late := w.addAccount(fmt.Sprintf("late%d", round), w.folder)
		w.commit(false)
		var wg sync.WaitGroup
		var errs [2]error
		var ops [2]*Operation
		calls := [2]*Call{w.as(w.cloudOwner), w.as(w.cloudOwner)}
		wg.Go(func() {
			ops[0], errs[0] = w.SetBindings(t.Context(), calls[0], w.folder, []Binding{{RoleID: "admin", Subject: w.admin}})
		})
		wg.Go(func() {
			ops[1], errs[1] = w.UpdateBindings(t.Context(), calls[1], w.folder, []BindingDelta{plus("viewer", late)})
		})
		wg.Wait()
		if errs[0] != nil || errs[1] != nil {
			t.Fatal(errs)
		}
		removed := false
		for _, d := range ops[0].Deltas {
			removed = removed || (d.Remove && d.Binding.Subject == late)
		}
		if there := w.can(late, "viewer", w.folder); there == removed {
			t.Fatalf("binding exists = %v, SetBindings reported its removal = %v; want exactly one of the two", there, removed)
		}
	}
}
