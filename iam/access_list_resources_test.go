package iam

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// allAllowed reads all pages of a list of allowed resources, and returns them as sorted texts.
func allAllowed(t testing.TB, s *Service, call *Call, q AllowedQuery, size int64) []string {
	t.Helper()
	var all []Resource
	for p := (Page{Size: size}); ; {
		page, next, err := s.AllowedResources(t.Context(), call, q, p)
		if err != nil || (next != "" && len(page) != int(size)) || (p.Token != "" && len(page) == 0) {
			t.Fatalf("%+v: got the page %v and the error %v, want %d resources or a last page with some", q, page, err, size)
		}
		all = append(all, page...)
		if next == "" {
			return sortedTexts(all)
		}
		p.Token = next
	}
}

func sortedTexts(resources []Resource) (texts []string) {
	for _, r := range resources {
		texts = append(texts, r.String())
	}
	slices.Sort(texts)
	return texts
}

// newDisks registers n disks in a folder.
func (ti *testIAM) newDisks(n int, in Resource) (disks []Resource) {
	for i := range n {
		disks = append(disks, Resource{"compute.disk", fmt.Sprint(in.ID, i)})
		ti.done(ti.Register(ti.t.Context(), ti.owner, disks[i], in, RunsAs{}))
	}
	return disks
}

func TestAllowedResources_NeedTheBindingsOfTheKindForAnotherSubject(t *testing.T) {
	s := newTestIAM(t)
	ann, bob := s.newUser("ann"), s.newUser("bob")
	disks := s.newDisks(2, s.folder())
	s.give("compute.viewer", ann, disks[0])
	q := AllowedQuery{ann, "compute.disks.get", "compute.disk", s.cloud()}
	s.give("resource-manager.auditor", bob, s.cloud())
	s.give("compute.viewer", bob, s.folder())
	s.rejects("PERMISSION_DENIED", errorOfList(s.AllowedResources(t.Context(), s.as(bob), q, Page{})))
	s.give("compute.viewer", bob, s.cloud())
	for _, caller := range []Subject{ann, bob} {
		if got, want := allAllowed(t, s.Service, s.as(caller), q, 1), sortedTexts(disks[:1]); !slices.Equal(got, want) {
			t.Errorf("asked by %s: got %v, want %v", caller, got, want)
		}
	}
	q.Permission = "r.viewer"
	s.rejects("REFERENCE_NOT_FOUND/permission", errorOfList(s.AllowedResources(t.Context(), s.owner, q, Page{})))
}

func TestAllowedResources_LaterPagesOmitWhatWasRevokedOrMoved(t *testing.T) {
	s := newTestIAM(t)
	ann, other := s.newUser("ann"), s.newFolder("other")
	disks := s.newDisks(4, s.folder())
	for i, d := range []time.Duration{time.Minute, time.Minute, time.Hour, time.Hour} {
		s.giveFor(d, "viewer", ann, disks[i])
	}
	q := AllowedQuery{ann, "viewer", "compute.disk", s.folder()}
	_, next, err := s.AllowedResources(t.Context(), s.as(ann), q, Page{Size: 1})
	if err != nil {
		t.Fatal(err)
	}
	s.pass(time.Minute)
	s.done(s.Move(t.Context(), s.owner, disks[2], other.ID))
	got, _, err := s.AllowedResources(t.Context(), s.as(ann), q, Page{Token: next})
	if err != nil || !slices.Equal(got, disks[3:]) {
		t.Errorf("got the second page %v and the error %v, want %v", got, err, disks[3:])
	}
}

func TestAllowedResources_WorkDoesNotGrowWithOtherData(t *testing.T) {
	s := newTestIAM(t)
	ann, large := s.newUser("ann"), s.newFolder("large")
	disks := s.newDisks(3, s.folder())
	s.give("viewer", ann, disks[0])
	s.give("viewer", Subject{System, AllUsers}, disks[1])
	wantList := func(within Resource, yields int64) {
		t.Helper()
		got, _, err := s.AllowedResources(cancelAfter(t, yields), s.as(ann), AllowedQuery{ann, "viewer", "compute.disk", within}, Page{})
		if want := sortedTexts(disks[:2]); err != nil || !slices.Equal(sortedTexts(got), want) {
			t.Errorf("got %v and the error %v, want %v within %d pauses", got, err, want, yields)
		}
	}
	s.storeMany(1000, func(c *change, id string) { c.add(Resource{"compute.disk", id}.parentTuple(large)) })
	wantList(s.organization(), 100)
	// Other organizations can grant any number of roles to the public groups.
	s.storeMany(2*maxSearchedGrants, func(c *change, id string) {
		c.add(roleTuple("viewer", Resource{FolderKind, id}, Subject{System, AllUsers}))
	})
	wantList(s.folder(), maxSearchedGrants+100)
}
