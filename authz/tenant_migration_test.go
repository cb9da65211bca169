package authz

import (
	"sync/atomic"
	"testing"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// migrated returns a tenant that the run "first" has copied.
func (w *world) migrated() *Tenant {
	w.t.Helper()
	harness.NoError(w.t, w.BeginRestore(w.t.Context(), ann, RestoreRequest{Tenant: "old", Source: "s1", Schema: docs, MigrationRunID: "first"}))
	w.loadRestored(len(restored))
	if _, reason := w.finishRestore("s1", len(restored)); reason != "" {
		w.t.Fatal(reason)
	}
	return new(harness.Must(w.Tenant(w.t.Context(), "old")))
}

func TestWriteMigration_FailsAfterAnyOtherWrite(t *testing.T) {
	const grant = "doc:c#viewer@user:eve"
	ctx := t.Context()
	for name, write := range map[string]func(*Tenant) error{
		"a deletion without effect": func(tn *Tenant) error {
			_, err := tn.Write(ctx, ann, WriteRequest{Updates: updates(t, Delete, grant)})
			return err
		},
		"a deletion by filter": func(tn *Tenant) error {
			return tn.DeleteMatching(ctx, ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "b"}}, func(Deletion) error { return nil })
		},
		"a filter that matches nothing": func(tn *Tenant) error {
			return tn.DeleteMatching(ctx, ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "uncopied"}}, func(Deletion) error { return nil })
		},
		"deleting an object without tuples": func(tn *Tenant) error {
			return tn.DeleteObject(ctx, ann, DeleteObjectRequest{Object: tuple.Object{Type: "doc", ID: "uncopied"}}, func(*Removal) error { return nil })
		},
		"offboarding a user without tuples": func(tn *Tenant) error {
			request := OffboardRequest{Subject: tuple.Subject{Type: "user", ID: "uncopied"}, SkipPreview: true}
			return tn.Reviews().Offboard(ctx, ann, request, func(*Offboarding) error { return nil })
		},
		"a schema": func(tn *Tenant) error {
			_, _, err := tn.Schemas().Write(ctx, ann, WriteSchemaRequest{Source: docs + "\ndefinition other {}"})
			return err
		},
		"another run": func(tn *Tenant) error {
			return tn.WriteMigration(ctx, ann, MigrationWrite{RunID: "second", TakeOver: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			tn := newWorld(t).migrated()
			harness.NoError(t, tn.WriteMigration(ctx, ann, MigrationWrite{RunID: "first", Writes: tuplesOf(updates(t, Touch, restored[4]))}))
			harness.NoError(t, write(tn))
			err := tn.WriteMigration(ctx, ann, MigrationWrite{RunID: "first", Writes: tuplesOf(updates(t, Touch, grant))})
			if !hasReason(err, apierr.InvalidState) {
				t.Errorf("got %v, want INVALID_STATE", err)
			}
			// This write was already past the first check when the other one arrived.
			inFlight := tn.Retrying()
			inFlight.log.migrationRunID = "first"
			if _, err := inFlight.Write(ctx, ann, WriteRequest{Updates: updates(t, Touch, grant)}); !hasReason(err, apierr.InvalidState) {
				t.Errorf("a write in flight: got %v, want INVALID_STATE", err)
			}
			if err := tn.WriteMigration(ctx, ann, MigrationWrite{RunID: "third", TakeOver: true}); (err == nil) != (name == "another run") {
				t.Errorf("a takeover returned %v, want success only if no client has written", err)
			}
		})
	}
}

func TestMigration_FullDiskAcknowledgesNoDeletionWithoutALogEntry(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 40)
	tn := newWorldOf(t, cluster.Config{FreeDisk: func() (int64, int64, error) { return free.Load(), 1 << 40, nil }}).migrated()
	free.Store(0)
	_, err := tn.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:uncopied#viewer@user:eve")})
	if !hasReason(err, apierr.DiskFull) {
		t.Errorf("got %v, want DISK_FULL, because the migration could still copy the tuple", err)
	}
}

func TestMigration_EndsWithADeletionThatUsesTheDiskReserve(t *testing.T) {
	const minFree = 1 << 30
	var free atomic.Int64
	free.Store(1 << 40)
	tn := newWorldOf(t, cluster.Config{MinFreeDisk: minFree, FreeDisk: func() (int64, int64, error) { return free.Load(), 1 << 40, nil }}).migrated()
	free.Store(minFree - 1)
	const grant = "doc:uncopied#viewer@user:eve"
	if _, err := tn.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, grant)}); !hasReason(err, apierr.DiskFull) {
		t.Fatalf("a grant: got %v, want DISK_FULL", err)
	}
	_, err := tn.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, grant)})
	if run := harness.Must(tn.Migration(t.Context())).RunID; err != nil || run != "" {
		t.Errorf("got %v and the run %q, want a deletion that ends the migration", err, run)
	}
}

func TestMigration_SurvivesExpiryAndFailedWrites(t *testing.T) {
	ctx, tn := t.Context(), newWorld(t).migrated()
	cleanup := store.DeleteExpired(store.Command{Kind: store.KindWrite, Tenant: "old"}, []tuple.Key{harness.Tuple(t, restored[1]).Key()})
	harness.Must(tn.log.propose(ctx, cleanup[0]))
	if _, err := tn.Write(ctx, ann, WriteRequest{Updates: updates(t, Create, restored[0])}); !hasReason(err, apierr.TupleAlreadyExists) {
		t.Errorf("got %v, want TUPLE_ALREADY_EXISTS", err)
	}
	if m := harness.Must(tn.Migration(ctx)); m.RunID != "first" || m.Source != "s1" {
		t.Errorf("got %+v, want the first run from s1", m)
	}
}
