package iam

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// newMappedStaff returns a federation whose group mapping is enabled but has no items yet.
func newMappedStaff(t *testing.T) *staff {
	t.Helper()
	w := newStaff(t, Federation{CreateUsers: true}, "")
	w.done(w.CreateGroupMapping(t.Context(), w.owner, w.ID, true))
	return w
}

func mapTo(g *Group, external string) []GroupMappingDelta {
	return []GroupMappingDelta{{Item: GroupMappingItem{external, g.ID}}}
}

func unmapFrom(g *Group, external string) []GroupMappingDelta {
	return []GroupMappingDelta{{Remove: true, Item: GroupMappingItem{external, g.ID}}}
}

func (st *staff) changeItems(deltas ...[]GroupMappingDelta) *Operation {
	st.t.Helper()
	return st.done(st.UpdateGroupMappingItems(st.t.Context(), st.owner, st.ID, slices.Concat(deltas...)))
}

// signInWith signs a user in with a groups claim.
func (st *staff) signInWith(name string, groups any) Subject {
	st.t.Helper()
	session := harness.Must(st.Exchange(st.t.Context(), &Call{}, st.ID, st.idToken(map[string]any{"sub": name, "groups": groups})))
	return harness.Must(st.whoIs(session.Token))
}

// isIn fails unless a user is a member of exactly these groups.
func (st *staff) isIn(who Subject, groups ...*Group) {
	st.t.Helper()
	var got, want []string
	for s := range harness.Must(st.memberships(st.now(), who)) {
		if s.Type == groupType {
			got = append(got, s.ID)
		}
	}
	for _, g := range groups {
		want = append(want, g.ID)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		st.t.Errorf("%s is in %v, want %v", who, got, want)
	}
}

func TestGroupMapping_SetsMembershipsAtEachSignIn(t *testing.T) {
	w := newMappedStaff(t)
	ctx, ann := t.Context(), w.newFederatedUser(w.Federation, "ann")
	dev, ops, byHand := w.newGroup("dev"), w.newGroup("ops"), w.newGroup("by-hand", ann)
	w.give("viewer", dev.subject(), w.folder())
	w.changeItems(mapTo(dev, "eng"), mapTo(dev, "sre"), mapTo(ops, "sre"), mapTo(byHand, "eng"))

	w.signInWith("ann", []string{"eng", "unknown"})
	w.isIn(ann, dev, byHand)
	if mapped, _, err := w.MappedMembers(ctx, w.owner, byHand.ID, Page{}); err != nil || len(mapped) != 0 || !w.can(ann, "viewer", w.folder()) {
		t.Error(mapped, err)
	}
	events := w.events(w.owner, Resource{})
	if got := events[len(events)-1].Members; !slices.Equal(got, []MemberDelta{{Member: ann, GroupID: dev.ID}}) {
		t.Errorf("the audit event has the member changes %v, want only that ann joined dev", got)
	}
	w.signInWith("ann", "sre")
	w.isIn(ann, dev, ops, byHand)
	w.signInWith("ann", nil)
	w.isIn(ann, byHand)
	if _, err := w.Exchange(ctx, &Call{}, w.ID, w.idToken(map[string]any{"groups": []int{1}})); err == nil {
		t.Error("numbers are accepted as groups")
	}

	// The groups can also come from the UserInfo endpoint. If it cannot be read, the memberships stay
	// as they are.
	harness.Must(w.Exchange(ctx, &Call{AccessToken: w.issuer.AccessToken(map[string]any{"sub": "ann", "groups": []string{"sre"}})}, w.ID, w.idToken(nil)))
	if _, err := w.Exchange(ctx, &Call{AccessToken: "unknown"}, w.ID, w.idToken(nil)); err == nil {
		t.Error("signed in without UserInfo")
	}
	w.isIn(ann, dev, ops, byHand)

	w.done(w.UpdateGroupMembers(ctx, w.owner, ops.ID, []MemberDelta{{Member: ann}}))
	w.done(w.DeleteGroup(ctx, w.owner, dev.ID))
	w.signInWith("ann", []string{"eng"})
	w.isIn(ann, ops, byHand)
	if items, _, err := w.GroupMappingItems(ctx, w.owner, w.ID, GroupMappingItem{External: "sre"}, Page{}); err != nil || len(items) != 1 {
		t.Error(items, err)
	}

	p := w.provider("")
	p.GroupsClaim = "realm.roles"
	w.done(w.SetProvider(ctx, w.owner, w.ID, p))
	bobsToken := w.idToken(map[string]any{"sub": "bob", "groups": "eng", "realm": map[string]any{"roles": []string{"sre"}}})
	session := harness.Must(w.Exchange(ctx, &Call{}, w.ID, bobsToken))
	bob := harness.Must(w.whoIs(session.Token))
	w.isIn(bob, ops)
	w.done(w.DeleteFederation(ctx, w.owner, w.ID))
	if _, left := w.now().Record(groupMappingKey(w.ID)); left || len(markersAt(w.now(), bob.ID)) > 0 {
		t.Error("the mapping or a marker outlives the federation")
	}
}

func TestGroupMapping_RemovesItsMembershipsAtOnce(t *testing.T) {
	defer func(n int) { cascadeTuples = n }(cascadeTuples)
	cascadeTuples = 4 // forces the removal into several commands
	w := newMappedStaff(t)
	ctx, dev := t.Context(), w.newGroup("dev")
	byHand := w.newFederatedUser(w.Federation, "by-hand")
	w.done(w.UpdateGroupMembers(ctx, w.owner, dev.ID, []MemberDelta{{Member: byHand}}))
	for _, end := range []func(){
		func() { w.changeItems(unmapFrom(dev, "sre")) },
		func() { w.done(w.EnableGroupMapping(ctx, w.owner, w.ID, false)) },
		func() { w.done(w.DeleteGroupMapping(ctx, w.owner, w.ID)) },
	} {
		w.done(w.EnableGroupMapping(ctx, w.owner, w.ID, true))
		w.changeItems(mapTo(dev, "eng"), mapTo(dev, "sre"))
		w.signInWith("by-hand", []string{"eng", "sre"})
		eng := w.signInWith("eng", "eng")
		var both []Subject
		for i := range 5 {
			both = append(both, w.signInWith(fmt.Sprint("user", i), []string{"eng", "sre"}))
		}
		w.changeItems(unmapFrom(dev, "eng"))
		w.isIn(eng)
		w.isIn(both[0], dev)
		end()
		for _, who := range both {
			w.isIn(who)
		}
		w.isIn(w.signInWith("user0", "sre"))
		w.isIn(byHand, dev)
	}
}

func TestGroupMapping_RequiresThePrivilegesToChangeMembers(t *testing.T) {
	w := newMappedStaff(t)
	w.Service = w.open(Config{Master: w.config.Master, Strict: true})
	ctx := t.Context()
	plain, strong, owners, foreign := w.newGroup("plain"), w.newGroup("strong"), w.newGroup("owners"), w.newGroup("foreign")
	w.give("compute.admin", strong.subject(), w.folder())
	w.give(CloudOwner, owners.subject(), w.cloud())
	editor := w.newAccount("editor", w.folder())
	w.give("organization-manager.federations.editor", editor, w.organization())
	for _, g := range []*Group{plain, strong, owners} {
		w.give("organization-manager.groups.memberAdmin", editor, g.resource())
	}
	call, member := w.as(editor), w.newUser("member")
	for _, g := range []*Group{plain, strong, owners, foreign} {
		_, add := w.UpdateGroupMembers(ctx, call, g.ID, []MemberDelta{{Member: member}})
		_, remove := w.UpdateGroupMembers(ctx, call, g.ID, []MemberDelta{{Remove: true, Member: member}})
		if (add == nil) != (g == plain) || (remove == nil) != (g == plain || g == strong) {
			t.Fatal(g.Name, add, remove)
		}
		same := func(what string, want error) func(*Operation, error) {
			return func(_ *Operation, err error) {
				if fmt.Sprint(err) != fmt.Sprint(want) {
					t.Errorf("%s, %s: %v, want %v", g.Name, what, err, want)
				}
			}
		}
		same("add", add)(w.UpdateGroupMappingItems(ctx, call, w.ID, mapTo(g, "x")))
		w.changeItems(mapTo(g, "x"))
		same("provider", add)(w.SetProvider(ctx, call, w.ID, w.provider("")))
		same("disable", remove)(w.EnableGroupMapping(ctx, call, w.ID, false))
		w.done(w.EnableGroupMapping(ctx, w.owner, w.ID, false))
		same("enable", add)(w.EnableGroupMapping(ctx, call, w.ID, true))
		w.done(w.EnableGroupMapping(ctx, w.owner, w.ID, true))
		same("remove", remove)(w.UpdateGroupMappingItems(ctx, call, w.ID, unmapFrom(g, "x")))
		w.changeItems(unmapFrom(g, "x"))
	}
	w.changeItems(mapTo(foreign, "x"))
	_, err := w.DeleteGroupMapping(ctx, call, w.ID)
	w.rejects("PERMISSION_DENIED", err)
}

func TestGroupMapping_Limits(t *testing.T) {
	w := newMappedStaff(t)
	ctx, dev := t.Context(), w.newGroup("dev")
	there, owner := w.newOrganization("other")
	foreign := w.done(w.CreateGroup(ctx, owner, there.OrganizationID, About{Name: "dev"})).Group
	var deltas []GroupMappingDelta
	var claim []string
	for i := range maxMappingItems {
		claim = append(claim, fmt.Sprintf("%090d", i))
		deltas = append(deltas, mapTo(dev, claim[i])...)
	}
	if op := w.changeItems(deltas); len(op.MappingDeltas) != maxMappingItems || len(w.changeItems(deltas[:1]).MappingDeltas) != 0 {
		t.Error("wrong effective deltas")
	}
	ann := w.signInWith("ann", claim)
	w.isIn(ann, dev)
	for reason, deltas := range map[string][]GroupMappingDelta{
		"RESOURCE_NOT_FOUND": mapTo(foreign, "x"), "INVALID_FIELD": mapTo(dev, strings.Repeat("x", maxForeignID+1)),
		"LIMIT_EXCEEDED/group_mapping_items": mapTo(dev, "x"),
	} {
		_, err := w.UpdateGroupMappingItems(ctx, w.owner, w.ID, deltas)
		w.rejects(reason, err)
	}
	_, err := w.CreateGroupMapping(ctx, w.owner, w.ID, true)
	w.rejects("RESOURCE_ALREADY_EXISTS", err)
	w.done(w.DeleteGroupMapping(ctx, w.owner, w.ID))
	w.isIn(ann)
	_, err = w.GroupMapping(ctx, w.owner, w.ID)
	w.rejects("GROUP_MAPPING_NOT_FOUND", err)
}
