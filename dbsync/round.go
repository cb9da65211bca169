package dbsync

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/tuple"
)

// A round compares one snapshot of the database with pemba, and writes the differences.
//
// Every round writes revocations, but only a complete round writes grants and stores a consistency token. A
// round is complete if no fault holds back grants and no relation is stale (see session.stale).
type round struct {
	*session
	source *postgres.Round
	start  time.Time
	// isWhole is true if the round compares all relations in full. isRetry is true if it compares the stale
	// relations in full.
	isWhole, isRetry bool

	// retried holds the bad rows to read again in this round, in case they have become valid.
	retried []BadRow

	// The marks field holds the keys that triggers have marked as changed. The read field holds the keys
	// whose rows have been loaded into the matchers.
	marks, read scope
	matchers    []*matcher
	// hasAllMarks holds the shapes for which triggers have recorded every change. For these shapes, every
	// difference should have a mark.
	hasAllMarks map[tuple.Shape]bool
	// faults holds the faults that each round detects from scratch. Faults that carry over between rounds are
	// in session.stale.
	faults []Fault
}

// round runs one round: it takes a snapshot, writes the differences that are not held back, and deletes the
// snapshot's change marks.
func (s *session) round(ctx context.Context) error {
	if err := s.confirmConflicts(ctx); err != nil {
		return err
	}

	follower := s.follower
	current := &round{session: s, start: time.Now(), marks: scope{}, read: scope{}, hasAllMarks: map[tuple.Shape]bool{}, faults: slices.Clone(s.shapeFaults)}
	current.isWhole = !current.start.Before(s.compareAt)
	current.isRetry = len(s.stale) > 0 && !current.start.Before(s.retryAt)
	current.retried = follower.badRows.mayHeal()
	if len(current.retried) > fewRetriedRows && current.start.Before(s.retryRowsAt) {
		current.retried = nil
	}

	clusterStart := s.rules.clusterNow()
	comparison, err := current.compare(ctx)
	if err != nil {
		return err
	}
	guards, err := current.guards(ctx, comparison)
	if err != nil {
		return err
	}
	schemaToken, err := s.confirmSchema(ctx)
	if err != nil {
		return err
	}

	current.findFaults(comparison)
	if err := current.holdDeletions(ctx, comparison, guards); err != nil {
		return err
	}

	h := holdNothing
	if len(s.stale) > 0 || obstacleOf(current.faults) != "" {
		h = holdGrants
	}
	var rejection []Fault
	token, err := s.write(ctx, comparison.writable(h), schemaToken)
	// If pemba is full, retry and hold back more each time.
	for isFull(err) && h < holdWrites {
		h++
		rejection = []Fault{{FaultCapacityExceeded, "pemba rejects writes: " + err.Error()}}
		token, err = s.write(ctx, comparison.writable(h), schemaToken)
	}
	if err != nil {
		return err
	}

	outcome := postgres.Outcome{Fence: s.fence, Compared: s.compared}
	outcome.Keep = current.recordHeldBack(comparison, h, rejection)
	outcome.Stale = slices.Collect(maps.Keys(s.stale))
	faults := current.allFaults(rejection)
	if h == holdNothing {
		outcome.Token = token
	} else {
		outcome.Obstacle = obstacleOf(faults)
	}
	if err := current.source.Finish(ctx, outcome); err != nil {
		return err
	}

	s.db.OfferLease(!current.source.IsReadable())
	s.isUndecided = outcome.Token == "" && outcome.Obstacle == ""
	if h == holdNothing {
		s.completeAt = clusterStart
		follower.board.setCurrent(current.start)
	}
	s.report(ctx, faults)
	current.publish(faults, len(comparison.Differences))
	return nil
}

// compare takes a snapshot and reads its rows, confirms that the server is still the primary, and compares
// the rows with pemba's tuples.
func (r *round) compare(ctx context.Context) (comparison *Comparison, err error) {
	r.source, err = r.db.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer r.source.Close()
	readAt := time.Now()
	for _, relation := range r.file.Relations {
		if err := r.readRelation(ctx, relation); err != nil {
			return nil, err
		}
	}
	if err := r.source.Confirm(ctx); err != nil {
		return nil, err
	}
	comparison, err = compare(ctx, r.follower.client, client.Latest(), r.matchers, r.marks, r.db.NoteProgress)
	// Set the next retry of the stale relations in proportion to how long they took. A round that compared
	// everything gives no such measurement.
	if r.isRetry && !r.isWhole {
		r.retryAt = time.Now().Add(max(minRetryInterval, retryFactor*time.Since(readAt)))
	}
	if len(r.retried) > 0 {
		r.retryRowsAt = time.Now().Add(max(rowRetryInterval, retryFactor*time.Since(readAt)))
	}
	return comparison, err
}

// readRelation loads a relation's rows into new matchers. It reads only the changed rows, unless a full
// comparison is due.
//
// If the query fails on some rows, readRelation still reads the other changed rows, so that their revocations
// are not blocked. It returns an error only if the snapshot is lost or the registration is out of date.
func (r *round) readRelation(ctx context.Context, relation syncfile.Relation) error {
	managed := r.managedOf(relation.Shapes)
	if len(managed) == 0 {
		return nil
	}

	report := r.source.Reports[relation.Shape]
	if report.Err != nil {
		r.stale[relation.Shape] = []Fault{{FaultQueryFailed, report.Err.Error()}}
		return nil
	}
	if err := r.confirmColumns(managed, report.Columns); err != nil {
		return err
	}
	r.noteReport(relation, report)

	marks := r.source.Marks[relation.Shape]
	_, isStale := r.stale[relation.Shape]
	keys := withRows(marks, relation, r.retried)
	keys.IsAll = marks.IsAll || r.isWhole || (r.isRetry && isStale)
	if !keys.IsAll && len(keys.Objects)+len(keys.Subjects) == 0 {
		return nil
	}

	matchers := newMatchers(r.rules, relation.Shapes, keySet(keys))
	if queryErr := r.source.Rows(ctx, relation.Shape, keys, matchers.addRow); queryErr != nil {
		r.stale[relation.Shape] = []Fault{{FaultQueryFailed, queryErr.Error()}}
		matchers = newMatchers(r.rules, relation.Shapes, keySet{})
		var err error
		keys, err = r.source.ReadableRows(ctx, relation.Shape, keys, matchers.addRow)
		if err != nil {
			return errors.Join(queryErr, err)
		}
	}
	if keys.IsAll {
		delete(r.stale, relation.Shape)
	}

	matchers = slices.DeleteFunc(matchers, func(m *matcher) bool { return !r.managed[m.shape] })
	for _, m := range matchers {
		m.keys = keySet(keys)
		r.marks[m.shape] = keySet(marks)
		r.read[m.shape] = m.keys
		r.hasAllMarks[m.shape] = !isStale && !marks.IsAll
	}
	r.matchers = append(r.matchers, matchers...)
	return nil
}

// withRows adds the IDs of a relation's bad rows to keys, so that those rows are read again. It normally adds
// the object IDs. If the triggers record only subjects, it adds the subject IDs instead, because that is the
// indexed column.
func withRows(keys postgres.Keys, relation syncfile.Relation, rows []BadRow) postgres.Keys {
	isBySubject := slices.ContainsFunc(relation.Tables, func(t syncfile.Table) bool { return t.Subject != "" }) &&
		!slices.ContainsFunc(relation.Tables, func(t syncfile.Table) bool { return t.Object != "" })
	var objects, subjects []string
	for _, b := range rows {
		switch {
		case !slices.Contains(relation.Shapes, b.Shape):
		case isBySubject:
			subjects = append(subjects, b.Subject)
		default:
			objects = append(objects, b.Object)
		}
	}
	union := func(a, b []string) []string { return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b)))) }
	if len(objects)+len(subjects) > 0 {
		keys.Objects = union(keys.Objects, objects)
		keys.Subjects = union(keys.Subjects, subjects)
	}
	return keys
}

// noteReport records the warnings and faults from a relation's verification report. The relation's query must
// be runnable.
func (r *round) noteReport(relation syncfile.Relation, report postgres.Report) {
	for _, warning := range report.Warnings {
		r.follower.warn(warning)
	}
	if err := r.rules.requireQuery(r.managedOf(relation.Shapes), report.Columns); err != nil {
		r.faults = append(r.faults, Fault{FaultQueryFailed, err.Error()})
	}
	if doubt := report.Doubt(); doubt != nil {
		r.faults = append(r.faults, Fault{FaultTriggersBroken, doubt.Error()})
		r.addStale(relation.Shape)
	}
	if report.DependsOnTime {
		r.addStale(relation.Shape)
	}
}

// addStale flags the shape's relation as stale, and records the given faults for that relation.
func (r *round) addStale(shape tuple.Shape, faults ...Fault) {
	i := slices.IndexFunc(r.file.Relations, func(relation syncfile.Relation) bool { return slices.Contains(relation.Shapes, shape) })
	first := r.file.Relations[i].Shape
	r.stale[first] = append(r.stale[first], faults...)
}

// findFaults records the bad rows that the comparison found. It also reports drift, which means differences
// that no trigger has marked.
func (r *round) findFaults(comparison *Comparison) {
	r.logBadRows(r.read, comparison.BadRows)
	r.retrySecondTuples(comparison)
	for _, b := range comparison.BadRows {
		if b.Problem == earlyBanProblem {
			// No trigger fires when the row becomes valid, so keep comparing the relation in full.
			r.addStale(b.Shape)
		}
	}
	r.faults = append(r.faults, r.follower.badRows.faults()...)
	var drift uint64
	var example Difference
	for _, d := range comparison.Differences {
		if !d.isMarked && r.hasAllMarks[d.Tuple.Shape()] {
			drift++
			example = d
		}
	}
	// Skip the session's first round. It can also find changes that were made to pemba since the last
	// registration, and those are not drift.
	if drift > 0 && r.isWhole && !r.compareAt.IsZero() {
		r.follower.log.Error("the periodic comparison has found differences that no trigger has marked", "tuples", drift, "example", example.String())
		r.follower.board.update(func(status *Status) { status.Drift += drift })
	}
}

// holdDeletions holds back mass deletions until an operator confirms them.
//
// It saves the size of each affected shape in the database before the round writes anything. Without the
// saved size, a follower that restarts would also count newly written bans, and the deletions could then fall
// below the percentage limit.
func (r *round) holdDeletions(ctx context.Context, comparison *Comparison, guards map[tuple.Shape]guard) error {
	waiting := comparison.guardDeletions(r.follower.config.MaxDelete, guards)
	hasNewHold := false
	for _, shape := range r.file.Shapes() {
		switch err := waiting[shape]; {
		case err != nil && r.read[shape].IsAll:
			r.addStale(shape, Fault{FaultTooManyDeletions, err.Error()})
		case err != nil:
			// Report no fault yet. Only a full comparison can tell which --max-delete value to suggest.
			r.addStale(shape)
		case r.read[shape].IsAll:
			r.compared[shape] = 0
		}
		if size := guards[shape].size; waiting[shape] != nil && size != r.compared[shape] {
			r.compared[shape] = size
			hasNewHold = true
		}
	}
	if !hasNewHold {
		return nil
	}
	return r.db.Claim(ctx, r.destination, r.compared)
}

// recordHeldBack ensures that a later round retries the differences that were held back. It returns their
// change marks, which must be kept. If a difference has no mark, it flags the relation as stale instead.
func (r *round) recordHeldBack(comparison *Comparison, h hold, rejection []Fault) map[tuple.Shape]postgres.Keys {
	keep, unmarked := comparison.heldBack(h, r.marks)
	for shape := range unmarked {
		r.addStale(shape, rejection...)
	}
	return keep
}

// allFaults returns the faults of the round and of the stale relations, without duplicates.
func (r *round) allFaults(rejection []Fault) []Fault {
	found := slices.Concat(r.faults, rejection)
	for _, relation := range r.file.Relations {
		found = append(found, r.stale[relation.Shape]...)
	}
	var faults []Fault
	for _, fault := range found {
		if !slices.Contains(faults, fault) {
			faults = append(faults, fault)
		}
	}
	return faults
}

// publish logs new faults, updates the follower's status, and schedules the next full comparison.
func (r *round) publish(faults []Fault, differences int) {
	f := r.follower
	before := f.Status().Faults
	for _, fault := range faults {
		switch {
		case slices.Contains(before, fault):
		case fault.Kind == FaultTriggersBroken:
			f.log.Warn("comparing a relation in full every few seconds", "cause", fault.Detail)
		case fault.Kind == FaultRelationReleased:
			f.log.Warn("skipping a relation", "cause", fault.Detail)
		default:
			f.log.Error("holding back every change that may grant access, including removals from relations that both grant and deny", "cause", fault.Detail)
		}
	}
	if len(before) > 0 && len(faults) == 0 {
		f.log.Info("the sync has no more faults")
	}

	if r.compareAt.IsZero() {
		f.log.Info("following the database", "differences", differences, "took", time.Since(r.start).Round(time.Millisecond))
	}
	if r.isWhole {
		r.compareAt = time.Now().Add(f.config.CompareEvery)
	}

	f.board.update(func(status *Status) {
		status.Faults = faults
		status.Rounds++
		if r.isWhole {
			status.Comparisons++
		}
	})
}
