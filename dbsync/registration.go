package dbsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/tuple"
)

var errOutdated = errors.New("a query has other columns than those that are registered, or another sync has given up a relation")

// A registration holds the result of registering a session with pemba.
type registration struct {
	// managed holds the shapes that the session writes. Rounds ignore the other shapes in the sync's
	// definition.
	managed map[tuple.Shape]bool
	// conflicts holds the shapes that belong to another sync. The value is the other sync's name.
	conflicts map[tuple.Shape]string
	// queries describes the columns of each shape's query, as registered with pemba. pemba validates new
	// schemas against these columns. The key is the shape's string form.
	queries map[string]syncclient.Query
	// shapeFaults reports the mismatches between the shapes in the sync's definition and the shapes
	// registered with pemba.
	shapeFaults []Fault
}

// register binds the sync to its destination, registers it with pemba, and stores the new fencing token in
// the database. The caller must hold the lease.
func (s *session) register(ctx context.Context) error {
	f := s.follower
	if err := s.db.Claim(ctx, s.destination, s.compared); err != nil {
		return err
	}

	request, err := s.newRequest(ctx)
	if err != nil {
		return err
	}
	s.fence, err = f.register(ctx, request)
	if err != nil {
		return err
	}
	if err := s.db.Register(ctx, s.destination, s.fence); err != nil {
		return err
	}

	registered, _, err := f.readSync(ctx)
	if err != nil {
		return err
	}
	s.queries = map[string]syncclient.Query{}
	maps.Copy(s.queries, registered.Queries)
	for shape, query := range request.Queries {
		s.queries[shape.String()] = query
	}

	s.chooseShapes(registered)
	maps.DeleteFunc(s.compared, func(shape tuple.Shape, _ int) bool { return !s.managed[shape] })
	maps.DeleteFunc(f.badRows, func(b BadRow, _ struct{}) bool { return !s.managed[b.Shape] })
	return nil
}

// newRequest builds the registration request. Shapes that belong to other syncs are left out, and recorded in
// s.conflicts.
func (s *session) newRequest(ctx context.Context) (syncclient.RegisterRequest, error) {
	request := syncclient.RegisterRequest{Source: s.database, MaxAge: s.file.MaxAge, Queries: map[tuple.Shape]syncclient.Query{}}
	snapshot, err := s.db.Snapshot(ctx)
	if err != nil {
		return request, err
	}
	snapshot.Close()
	s.conflicts, err = s.readConflicts(ctx)
	if err != nil {
		return request, err
	}
	for _, relation := range s.file.Relations {
		for _, shape := range relation.Shapes {
			if s.conflicts[shape] != "" {
				continue
			}
			request.Shapes = append(request.Shapes, shape)
			if report := snapshot.Reports[relation.Shape]; report.Err == nil {
				request.Queries[shape] = syncclient.Query(report.Columns)
			}
		}
	}
	if len(request.Shapes) == 0 {
		return request, errors.New(s.conflictFault(s.file.Relations[0].Shape).Detail)
	}
	return request, nil
}

// readConflicts finds the shapes in this sync's definition that another sync manages. It maps each one to the
// other sync's name. Shapes that this sync has released are ignored.
func (s *session) readConflicts(ctx context.Context) (map[tuple.Shape]string, error) {
	syncs, _, err := syncclient.New(s.follower.client).List(ctx, "")
	if err != nil {
		return nil, err
	}
	conflicts := map[tuple.Shape]string{}
	for _, shape := range s.file.Shapes() {
		text := shape.String()
		for _, sync := range syncs {
			if sync.Fence.Name == s.file.Name && slices.Contains(sync.ReleasedShapes, text) {
				delete(conflicts, shape)
				break
			}
			if sync.Fence.Name != s.file.Name && !sync.IsReleased && slices.Contains(sync.Shapes, text) {
				conflicts[shape] = sync.Fence.Name
			}
		}
	}
	return conflicts, nil
}

func (s *session) conflictFault(shape tuple.Shape) Fault {
	return Fault{FaultRelationConflict, fmt.Sprintf(
		`the sync %q already manages %s; remove it from this file, or run "pemba sync release %[1]s --relation '%[2]s'"`,
		s.conflicts[shape], shape)}
}

// chooseShapes decides which shapes the session writes, based on the registered state of the sync. It sets
// s.managed and s.shapeFaults.
func (s *session) chooseShapes(registered syncclient.Sync) {
	s.managed = map[tuple.Shape]bool{}
	shapes := s.file.Shapes()
	for _, shape := range shapes {
		switch {
		case s.conflicts[shape] != "":
			s.shapeFaults = append(s.shapeFaults, s.conflictFault(shape))
		case slices.Contains(registered.ReleasedShapes, shape.String()):
			s.shapeFaults = append(s.shapeFaults, Fault{FaultRelationReleased, fmt.Sprintf(
				`%s has been released, and no longer follows the database; apply the file without it, or run "pemba sync resume %s"`, shape, s.file.Name)})
		default:
			s.managed[shape] = true
		}
	}
	for _, text := range registered.Shapes {
		if !slices.ContainsFunc(shapes, func(shape tuple.Shape) bool { return shape.String() == text }) {
			s.shapeFaults = append(s.shapeFaults, Fault{FaultQueryFailed, fmt.Sprintf(
				`%s has vanished from the definition; apply the right output of "pemba sync sql", or run "pemba sync release %s --relation '%[1]s'"`, text, s.file.Name)})
		}
	}
}

// managedOf filters shapes, keeping only the ones that the session writes.
func (s *session) managedOf(shapes []tuple.Shape) []tuple.Shape {
	return slices.DeleteFunc(slices.Clone(shapes), func(shape tuple.Shape) bool { return !s.managed[shape] })
}

// confirmConflicts returns errOutdated if the conflicts with other syncs have changed since the registration.
func (s *session) confirmConflicts(ctx context.Context) error {
	if len(s.conflicts) == 0 {
		return nil
	}
	conflicts, err := s.readConflicts(ctx)
	if err == nil && !maps.Equal(conflicts, s.conflicts) {
		return errOutdated
	}
	return err
}

// confirmColumns checks that a query still has the columns that were registered with pemba, and returns
// errOutdated otherwise. A mismatch can occur if the query failed during the registration, or if a view has
// changed since then.
func (s *session) confirmColumns(shapes []tuple.Shape, columns postgres.Columns) error {
	for _, shape := range shapes {
		if known, isKnown := s.queries[shape.String()]; !isKnown || known != syncclient.Query(columns) {
			return errOutdated
		}
	}
	return nil
}
