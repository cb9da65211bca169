package dbsync

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/internal/system/faulty"
)

const (
	// Between rounds, a follower asks the database for marks every pollInterval. After quietAfter without
	// work, it asks only every quietPollInterval, which saves processor time on both sides.
	pollInterval      = 5 * time.Millisecond
	quietPollInterval = 25 * time.Millisecond
	quietAfter        = 2 * time.Second

	// confirmInterval is how often an idle follower asks pemba for its registration and the schema.
	confirmInterval = time.Second
	// busyInterval is how long a follower waits after it has met the lock of a migration.
	busyInterval = 100 * time.Millisecond

	// While grants are held back, the whole comparison is repeated after minRetryInterval, or after
	// retryFactor times its duration if that is longer. Revocations wait while it runs.
	minRetryInterval = 5 * time.Second
	retryFactor      = 10

	// maxLoggedRows limits the bad rows that one round logs.
	maxLoggedRows = 100
)

var (
	errSchemaChanged = errors.New("the schema has changed")
	errFenced        = errors.New("pemba has another registration or sequence number, because another follower has registered or pemba was restored")
)

// A session is the life of one registration. Any error ends it, so it never has to find out what a failed
// step has done.
type session struct {
	follower *Follower
	db       *postgres.DB
	rules    *rules
	// setupErr is the fault that was found in the triggers, if any.
	setupErr error

	// fence is the fence of the registration, or of the last write.
	fence client.SyncFence
	// hold says why grants are held back. Only a whole comparison takes reasons away, because only it
	// finds all that was held back.
	hold Hold
	// compareAt is when the next whole comparison is due. It is zero until the first one has finished.
	compareAt time.Time
	// retryInterval is the time between two whole comparisons while grants are held back.
	retryInterval time.Duration
}

// run makes a round whenever there is work, until the first error.
func (s *session) run(ctx context.Context) error {
	s.follower.board.enter(StateLeading)
	for {
		err := s.round(ctx, !time.Now().Before(s.compareAt))
		if errors.Is(err, postgres.ErrBusy) {
			sleep(ctx, busyInterval)
			continue
		}
		if err != nil {
			return err
		}
		if err := s.awaitWork(ctx); err != nil {
			return err
		}
	}
}

// awaitWork returns when there are new marks, a caller waits for a token, or a whole comparison is due.
func (s *session) awaitWork(ctx context.Context) error {
	start := time.Now()
	confirmedAt := start
	for now := start; now.Before(s.compareAt); now = time.Now() {
		hasWork, err := s.db.HasWork(ctx)
		if hasWork || err != nil {
			return err
		}
		if now.Sub(confirmedAt) >= confirmInterval {
			if _, err := s.confirmFence(ctx); err != nil {
				return err
			}
			if _, err := s.confirmSchema(ctx); err != nil {
				return err
			}
			confirmedAt = now
		}
		if s.hold == 0 {
			s.follower.board.setCurrent(now)
		}
		interval := pollInterval
		if now.Sub(start) >= quietAfter {
			interval = quietPollInterval
		}
		sleep(ctx, interval)
	}
	return nil
}

// round takes a snapshot, writes the differences in its marked keys or in everything, and deletes its marks.
func (s *session) round(ctx context.Context, isWhole bool) error {
	f := s.follower
	start := time.Now()
	if isWhole && s.setupErr != nil {
		_, s.setupErr = s.db.VerifyTriggers(ctx)
		if s.setupErr != nil && !isPermanent(s.setupErr) {
			return s.setupErr
		}
	}
	round, err := s.db.Begin(ctx)
	if err != nil {
		return err
	}
	marks := scopeOf(round.Marks)
	rows, err := s.read(ctx, round, marks, isWhole)
	if err != nil {
		return err
	}
	comparison, err := compare(ctx, f.client, client.Latest(), rows.matchers, marks)
	if err != nil {
		return err
	}
	schemaToken, err := s.confirmSchema(ctx)
	if err != nil {
		return err
	}
	s.reportBadRows(rows.scope, comparison.BadRows)
	if isWhole {
		s.reportDrift(comparison)
	}

	if round.HoldsDeletions {
		comparison.distrustWholeMarks(marks)
	}
	hold, cause := s.holdFor(comparison, isWhole, rows.queryErr)
	token, err := s.write(ctx, comparison.writable(hold), schemaToken)
	for isFull(err) && hold&HoldRefusedBans == 0 {
		hold, cause = hold.afterRefusal(), errors.Join(cause, err)
		token, err = s.write(ctx, comparison.writable(hold), schemaToken)
	}
	if err != nil {
		return err
	}

	outcome := postgres.Outcome{Fence: s.fence, Token: token}
	if hold != 0 {
		// A query that fails hides the deletions that wait, so it must not end their hold.
		holdsDeletions := hold&HoldMaxDelete != 0 || round.HoldsDeletions && hold&HoldSetup != 0
		outcome = postgres.Outcome{Fence: s.fence, Obstacle: hold.String(), HoldsDeletions: holdsDeletions, Keep: comparison.marksToKeep(hold, marks)}
	}
	if err := round.Finish(ctx, outcome); err != nil {
		return err
	}
	s.setHold(hold, cause)
	s.endRound(start, isWhole, len(comparison.Differences))
	return nil
}

// roundRows holds what a round has read from the database.
type roundRows struct {
	matchers []*matcher
	// scope selects the rows that the matchers have.
	scope scope
	// queryErr joins the errors of the queries that failed for some row.
	queryErr error
}

// read reads the marked rows, or all of them, and closes the snapshot. If a query fails for some row, the
// marked keys without such a row are still read, so that their revocations continue.
func (s *session) read(ctx context.Context, round *postgres.Round, marks scope, isWhole bool) (roundRows, error) {
	defer round.Close()
	rows := roundRows{scope: scope{}}
	for _, shape := range s.follower.shapes {
		keys, isMarked := marks[shape]
		if !isMarked && !isWhole {
			continue
		}
		keys.IsAll = keys.IsAll || isWhole
		m, err := readRows(ctx, round.Snapshot, s.rules, shape, keys)
		if isPermanent(err) {
			rows.queryErr = errors.Join(rows.queryErr, err)
			m = newMatcher(s.rules, shape, keySet{}, s.rules.now())
			var readable postgres.Keys
			readable, err = round.ReadableRows(ctx, shape, postgres.Keys(keys), m.addRow)
			m.keys = keySet(readable)
		}
		if err != nil {
			return roundRows{}, err
		}
		rows.matchers = append(rows.matchers, m)
		rows.scope[shape] = m.keys
	}
	return rows, nil
}

// holdFor returns the reasons to hold back the grants of a comparison. cause has the details of those that
// this round has found, except for bad rows.
func (s *session) holdFor(comparison *Comparison, isWhole bool, queryErr error) (hold Hold, cause error) {
	hold = holdOf(comparison.BadRows)
	if queryErr != nil || s.setupErr != nil {
		hold |= HoldSetup
	}
	if !isWhole {
		return hold | s.hold, queryErr
	}
	tooMany := comparison.requireFewDeletions(s.follower.config.MaxDelete)
	if tooMany != nil {
		hold |= HoldMaxDelete
	}
	return hold, errors.Join(queryErr, s.setupErr, tooMany)
}

// write repairs the differences, provided that the schema is still that of schemaToken. It returns the token
// of a view that has the repair, and in which this session is still the registered one. Even after an error,
// it advances the fence by the writes that were acknowledged.
func (s *session) write(ctx context.Context, differences []Difference, schemaToken string) (token string, err error) {
	f := s.follower
	if len(differences) == 0 {
		// The reads are valid only if nobody else has written until after the last of them.
		return s.confirmFence(ctx)
	}
	if faulty.SyncSplitWrites {
		other := slices.IndexFunc(differences, func(d Difference) bool { return d.Tuple.Shape() != differences[0].Tuple.Shape() })
		if other > 0 {
			if _, err := s.write(ctx, differences[:other], schemaToken); err != nil {
				return "", err
			}
			return s.write(ctx, differences[other:], schemaToken)
		}
	}
	config := bulk.Config{Sync: s.fence, Preconditions: []client.Precondition{client.SchemaUnchanged(schemaToken)}}
	if faulty.SyncNoFence {
		config.Sync = client.SyncFence{}
	}
	plan, err := newPlan(ctx, f.client, differences, config)
	if err != nil {
		return "", err
	}
	if !plan.IsAtomic() {
		f.log.Info("the change needs several writes", "tuples", plan.Len())
	}
	for _, hazard := range plan.Hazards() {
		f.log.Warn("no order of the writes is safe, because " + hazard.String())
	}
	result, err := plan.Write(ctx)
	s.fence.Sequence = result.Sync.Sequence
	f.board.update(func(status *Status) { status.Written += result.Written })
	switch {
	case hasReason(err, client.ReasonPreconditionFailed):
		return "", errSchemaChanged
	case hasReason(err, client.ReasonSyncFenced):
		// Tell a release, which is not a failure, from the other causes.
		_, cause := s.confirmFence(ctx)
		return "", cmp.Or(cause, err)
	}
	return result.Token, err
}

// confirmFence returns the token of the latest view, or an error if the session's fence is not that view's.
func (s *session) confirmFence(ctx context.Context) (token string, err error) {
	fence, token, err := s.follower.readFence(ctx)
	if err == nil && fence != s.fence && !faulty.SyncNoFence {
		return "", errFenced
	}
	return token, err
}

// confirmSchema returns the token of the latest view, or an error if the session's schema is not that view's.
func (s *session) confirmSchema(ctx context.Context) (token string, err error) {
	stored, err := readSchema(ctx, s.follower.client)
	if err != nil {
		return "", err
	}
	if stored.Text != s.rules.text {
		return "", errSchemaChanged
	}
	s.rules = s.rules.at(stored.Time)
	return stored.Token, nil
}

// reportBadRows logs the bad rows that are new.
func (s *session) reportBadRows(compared scope, found []BadRow) {
	f := s.follower
	added := f.badRows.update(compared, found)
	for _, b := range added[:min(len(added), maxLoggedRows)] {
		f.log.Warn("a row cannot be a tuple",
			"relation", b.Shape.String(), "object", b.Object, "subject", b.Subject, "problem", b.Problem, "holds_back_grants", b.HoldsBackGrants)
	}
	if len(added) > maxLoggedRows {
		f.log.Warn(`more rows cannot be tuples; "pemba sync diff" lists them`, "rows", len(added)-maxLoggedRows)
	}
	f.board.update(func(status *Status) { status.BadRows = len(f.badRows) })
}

// reportDrift reports the differences of a whole comparison that the marks should have prevented. Those of
// the first one, and those after a hold, are expected.
func (s *session) reportDrift(comparison *Comparison) {
	if s.compareAt.IsZero() || s.hold != 0 {
		return
	}
	var drift uint64
	var example Difference
	for _, d := range comparison.Differences {
		if !d.isMarked {
			drift++
			example = d
		}
	}
	if drift > 0 {
		s.follower.log.Error("the periodic comparison has found differences that no trigger has marked", "tuples", drift, "example", example.String())
		s.follower.board.update(func(status *Status) { status.Drift += drift })
	}
}

// setHold records the hold after a round, and logs if it has changed.
func (s *session) setHold(hold Hold, cause error) {
	log := s.follower.log
	if cause != nil {
		log = log.With("err", cause)
	}
	switch {
	case hold == s.hold:
	case hold == 0:
		log.Info("grants are no longer held back")
	default:
		log.Error("holding back grants, and continuing with revocations, because " + hold.String())
	}
	s.hold = hold
}

// endRound publishes the status after a round that began at start, and schedules the next whole comparison.
func (s *session) endRound(start time.Time, isWhole bool, differences int) {
	f := s.follower
	now := time.Now()
	if s.compareAt.IsZero() {
		f.log.Info("following the database", "differences", differences, "took", now.Sub(start).Round(time.Millisecond))
	}
	if isWhole {
		s.compareAt = now.Add(f.config.CompareEvery)
		s.retryInterval = max(minRetryInterval, retryFactor*now.Sub(start))
	}
	switch retryAt := now.Add(s.retryInterval); {
	case s.hold == 0:
		f.board.setCurrent(start)
	case s.hold == HoldBadRows && !f.badRows.holdsBackGrants():
		s.compareAt = now
	case s.hold != HoldBadRows && retryAt.Before(s.compareAt):
		// Unlike the fix of a row, the end of the other causes leaves no mark.
		s.compareAt = retryAt
	}
	f.board.update(func(status *Status) {
		status.Hold = s.hold
		status.Rounds++
		if isWhole {
			status.Comparisons++
		}
	})
}
