package iam

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// operationsSize returns the number and the size of all stored operations.
func (ti *testIAM) operationsSize() (n int, bytes int64) {
	ti.t.Helper()
	v, err := ti.node.Store().View(Tenant, ti.node.Store().Revision())
	if err != nil {
		ti.t.Fatal(err)
	}
	for _, record := range v.Records("operation/") {
		n, bytes = n+1, bytes+int64(len(record))+operationOverhead
	}
	return n, bytes
}

// cleanOperations deletes old operations, as RunMaintenance does in the background.
func (ti *testIAM) cleanOperations() {
	ti.t.Helper()
	if err := ti.deleteOldOperations(ti.t.Context()); err != nil {
		ti.t.Fatal(err)
	}
}

// changeBinding changes a binding and returns the operation.
func (ti *testIAM) changeBinding(i int, who Subject) *Operation {
	ti.t.Helper()
	return ti.done(ti.UpdateBindings(ti.t.Context(), ti.owner, ti.folder(), []BindingDelta{{Remove: i%2 == 1, Binding: Binding{RoleID: "viewer", Subject: who}}}))
}

// The test makes a hundred changes per second for a minute. The limit holds about twenty seconds' worth of
// operations.
func TestOperations_TakeLimitedMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("makes 3,000 durable writes")
	}
	s := newTestIAM(t)
	who := s.newAccount("who", s.folder())
	const limit = 9 << 17
	s.maxOperationBytes = limit
	var first, last *Operation
	var tuples int64
	for i := range 3_000 {
		s.clock.Add(int64(10 * time.Millisecond))
		last = s.changeBinding(i, who)
		if first == nil {
			first = last
		}
		if i%100 == 99 {
			s.cleanOperations()
		}
		if i%1_000 != 999 {
			continue
		}
		if n, bytes := s.operationsSize(); bytes > limit+limit/16 || (i > 2_000 && bytes < limit*3/4) {
			t.Errorf("after %d changes, %d operations take %d bytes; want close to the limit", i+1, n, bytes)
		}
		switch now := s.node.Store().Stats().Tuples; {
		case tuples == 0:
			tuples = now
		case i > 2_000 && now > tuples*5/4:
			t.Errorf("after %d changes, there are %d tuples; after 1,000, there were %d", i+1, now, tuples)
		}
	}
	l, _, err := s.Operations(t.Context(), s.owner, s.folder(), Page{Size: MaxPage})
	if err != nil || len(l) != MaxPage || l[0].ID != last.ID {
		t.Error(len(l), err)
	}
	_, err = s.Operation(t.Context(), s.owner, first.ID)
	s.rejects("RESOURCE_NOT_FOUND/operation", err)
}

// At the usual limit, one command deletes hundreds of operations.
func TestOperations_AreDeletedWithTheirTuples(t *testing.T) {
	if testing.Short() {
		t.Skip("commits hundreds of operations, one at a time")
	}
	s := newTestIAM(t)
	who := s.newAccount("who", s.folder())
	for i := range 2 * cascadeRecords {
		s.changeBinding(i, who)
	}
	s.maxOperationBytes = 10_000
	s.changeBinding(0, who)
	s.cleanOperations()
	if n, _ := s.operationsSize(); n > 20 {
		t.Fatalf("%d operations are left, want at most 20", n)
	}
	left := 0
	for tuple := range s.now().Tuples(tuple.Filter{Type: operationType}) {
		if _, there := s.now().Record(operationKey(tuple.Object.ID)); !there {
			left++
		}
	}
	if left > 0 {
		t.Errorf("%d tuples of deleted operations are left", left)
	}
}

func TestOperations_KeepsWhatHasNotFinished(t *testing.T) {
	s := newTestIAM(t)
	f, who := s.newFolder("f"), s.newAccount("who", s.folder())
	pending, err := s.DeleteFolder(t.Context(), s.owner, f.ID, s.clock.Load()+int64(3*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	early := s.changeBinding(0, who)
	s.maxOperationBytes = 10_000
	fill := func() {
		for i := range 40 {
			s.changeBinding(i, who)
		}
		s.cleanOperations()
	}
	fill()
	_, err = s.Operation(t.Context(), s.owner, early.ID)
	s.rejects("RESOURCE_NOT_FOUND/operation", err)
	if op, err := s.Operation(t.Context(), s.owner, pending.ID); err != nil || op.Done {
		t.Fatal(op, err)
	}
	s.pass(4 * time.Hour)
	s.maxOperationBytes = 10_000
	s.changeBinding(0, who)
	s.cleanOperations()
	if op, err := s.Operation(t.Context(), s.owner, pending.ID); err != nil || !op.Done {
		t.Fatal(op, err)
	}
	fill()
	_, err = s.Operation(t.Context(), s.owner, pending.ID)
	s.rejects("RESOURCE_NOT_FOUND/operation", err)
	s.pass(15 * 24 * time.Hour)
	for _, id := range []string{pending.ID, early.ID} {
		for left := range s.now().Tuples(tuple.Filter{}) {
			if left.Object.ID == id || left.Subject.ID == operationKey(id) {
				t.Errorf("still stored: %v, want nothing", left)
			}
		}
	}
}

func TestChange_RejectsARetryWhoseOperationWasDeleted(t *testing.T) {
	s := newTestIAM(t)
	call := *s.owner
	call.Idempotency = "once"
	f := s.done(s.CreateFolder(t.Context(), &call, s.CloudID, About{Name: "f"})).Folder
	s.done(s.DeleteFolder(t.Context(), s.owner, f.ID, 1))
	s.maxOperationBytes = 1
	s.newFolder("g")
	s.cleanOperations()
	before := s.now().Revision()
	_, err := s.CreateFolder(t.Context(), &call, s.CloudID, About{Name: "f"})
	s.rejects("REQUEST_ALREADY_COMPLETED", err)
	if after := s.now().Revision(); after != before {
		t.Error("it changed something")
	}
	_, _, err = s.CreateKey(t.Context(), &call, "", "", 0)
	s.rejects("REQUEST_ALREADY_COMPLETED", err)
}

// RunMaintenance deletes old operations by itself. The tests above trigger the cleanup directly.
func TestRunMaintenance_LimitsOperations(t *testing.T) {
	s := newTestIAM(t)
	who := s.newAccount("who", s.folder())
	first := s.changeBinding(0, who)
	s.maxOperationBytes = 10_000
	for i := range 40 {
		s.changeBinding(i+1, who)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var background sync.WaitGroup
	background.Go(func() { s.RunMaintenance(ctx) })
	defer background.Wait()
	defer cancel()
	for range time.Tick(10 * time.Millisecond) {
		if _, ok := s.now().Record(operationKey(first.ID)); !ok {
			return
		}
		if ctx.Err() != nil {
			t.Fatal("the first operation is still there")
		}
	}
}

func TestOperations_OfOneOrganizationDoNotDisplaceThoseOfAnother(t *testing.T) {
	s := newTestIAM(t)
	made, owner := s.newOrganization("other")
	kept := s.changeBinding(0, s.newAccount("who", s.folder()))
	s.within(made, owner, func() {
		who := s.newAccount("who", s.folder())
		for i := range 100 {
			s.changeBinding(i, who)
		}
	})
	s.maxOperationBytes = 64 << 10
	before, _ := s.operationsSize()
	s.cleanOperations()
	after, _ := s.operationsSize()
	if _, err := s.Operation(t.Context(), s.owner, kept.ID); err != nil || after >= before {
		t.Errorf("got %v with %d of %d operations left, want the older one of the quiet organization, and fewer in total", err, after, before)
	}
}
