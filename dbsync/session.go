package dbsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// Between rounds, a follower polls the database for change marks every pollInterval. Once it has been
	// idle for the duration quietAfter, it switches to quietPollInterval to save CPU time.
	pollInterval      = 5 * time.Millisecond
	quietPollInterval = 30 * time.Millisecond
	quietAfter        = 2 * time.Second

	// idleInterval is how often a follower runs a round even if there is no work. These rounds detect events
	// that fire no trigger, such as a released sync, a new schema or a database failover.
	idleInterval = 2 * time.Second

	// Revocations have to wait while stale relations are compared in full, so these comparisons are spaced
	// out. The delay is retryFactor times the duration of the last comparison, but at least minRetryInterval.
	minRetryInterval = time.Second
	retryFactor      = 5

	// Bad rows that may have become valid are normally read again in every round. If there are more than
	// fewRetriedRows, the retries are spaced out. The delay is then retryFactor times the duration of the
	// last retry, but at least rowRetryInterval.
	fewRetriedRows   = 100
	rowRetryInterval = 3 * time.Second

	// maxLoggedRows is the maximum number of bad rows that one round logs.
	maxLoggedRows = 100
)

var (
	errSchemaChanged = errors.New("the schema has changed")
	errFenced        = errors.New("pemba has another registration or sequence number, because another follower has registered or pemba was restored")
)

// A session holds a follower's state for the lifetime of one registration with pemba. Any error ends the
// session, and the next one starts with a full comparison. So a session never has to work out whether a
// failed step took effect.
type session struct {
	follower *Follower
	db       *postgres.DB
	file     *syncfile.File
	rules    *rules
	// database identifies the source database. destination identifies the cluster and the tenant.
	database, destination string
	// fence is the fencing token from the registration or the last write.
	fence client.SyncFence
	registration
	compared postgres.Compared

	// stale holds the relations that need a full comparison, because their change marks may be incomplete.
	// The key is the relation's first shape. The value lists the faults from the last attempt to compare the
	// relation.
	stale map[tuple.Shape][]Fault
	// retryAt is when to next compare the stale relations in full. compareAt is when to next compare all
	// relations; it is zero until the first round has finished.
	retryAt, compareAt time.Time
	// retryRowsAt is when to read the bad rows again. It applies only if there are too many to read in every
	// round.
	retryRowsAt time.Time
	// completeAt is the cluster time at which this session's last complete round began, or zero. It is not
	// carried over from earlier sessions, because pemba may have been restored from a backup in between.
	completeAt time.Time
	// isUndecided is true if the last round stored neither a consistency token nor an error text. In that
	// case, callers of the SQL function token() keep waiting.
	isUndecided bool
	// workedAt is the last time that there was work: new change marks, or an application waiting for a token.
	workedAt time.Time
}

// newSession reads the sync's definition and the tenant's schema, and returns a session that has not
// registered yet.
func (f *Follower) newSession(ctx context.Context, db *postgres.DB) (*session, error) {
	database, err := db.Source(ctx)
	if err != nil {
		return nil, err
	}
	installed, err := db.Load(ctx)
	if err != nil {
		return nil, err
	}
	known, token, err := f.readSync(ctx)
	if err != nil {
		return nil, err
	}

	s := &session{
		follower: f,
		db:       db,
		database: database,
		file:     installed.File,
		compared: postgres.Compared{},
		stale:    map[tuple.Shape][]Fault{},
		workedAt: time.Now(),
	}
	s.destination, err = destinationOf(token)
	if err != nil {
		return nil, err
	}
	if err := requireDestination(installed, s.destination, known); err != nil {
		return nil, err
	}

	s.rules, _, err = readRules(ctx, f.client)
	if err != nil {
		return nil, err
	}

	for _, shape := range s.file.Shapes() {
		// If the sync no longer manages the shape, guard it as in a first comparison. Other clients may have
		// written tuples that exist only in pemba.
		if heldSize, ok := installed.Compared[shape]; ok && slices.Contains(known.Shapes, shape.String()) {
			s.compared[shape] = heldSize
		}
	}

	for _, hazard := range s.rules.hazards(s.file.Shapes()) {
		f.warn("a change that does not fit into one write may have no safe order, when " + hazard.String())
	}
	return s, nil
}

// run runs rounds until the first error.
func (s *session) run(ctx context.Context) error {
	s.follower.board.enter(StateLeading)
	for {
		if err := s.round(ctx); err != nil {
			return err
		}
		if err := s.awaitWork(ctx); err != nil {
			return err
		}
	}
}

// awaitWork blocks until the next round should start. That is when there are new change marks, an application
// is waiting for a token, a full comparison is due, or idleInterval has passed.
func (s *session) awaitWork(ctx context.Context) error {
	start := time.Now()
	longest := idleInterval
	if len(s.stale) > 0 {
		longest = minRetryInterval
	}
	for now := start; now.Sub(start) < longest && now.Before(s.compareAt); now = time.Now() {
		hasMarks, hasCaller, err := s.db.HasWork(ctx)
		if err != nil {
			return err
		}
		// A waiting caller normally starts a round. But if the last round was undecided, another one is
		// pointless until the stale relations are due for a retry.
		if hasMarks || (hasCaller && (!s.isUndecided || !now.Before(s.retryAt))) {
			s.workedAt = now
			return nil
		}
		interval := pollInterval
		if now.Sub(s.workedAt) >= quietAfter {
			interval = quietPollInterval
		}
		wait.Sleep(ctx, interval)
	}
	return nil
}

// write repairs the differences, provided that the schema has not changed since schemaToken. It returns a
// consistency token that includes the repair. The session was still registered at that token's revision.
//
// It updates s.fence to reflect the acknowledged writes, even after an error.
func (s *session) write(ctx context.Context, differences []Difference, schemaToken string) (token string, err error) {
	f := s.follower
	if len(differences) == 0 {
		// There is nothing to write, but the comparison is valid only if no other follower wrote while it
		// ran.
		return s.confirmFence(ctx)
	}

	config := bulk.Config{SyncFence: s.fence, Preconditions: []client.Precondition{client.SchemaUnchangedSince(schemaToken)}}
	config.Progress = func(bulk.Progress) { s.db.NoteProgress() }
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
	s.fence.Sequence = result.SyncFence.Sequence
	f.board.update(func(status *Status) { status.Written += result.Written })

	switch {
	case hasReason(err, client.ReasonPreconditionFailed):
		return "", errSchemaChanged
	case hasReason(err, client.ReasonSyncFenced):
		// Check whether the sync was released, which is not a failure.
		_, cause := s.confirmFence(ctx)
		return "", cmp.Or(cause, err)
	}
	return result.ConsistencyToken, err
}

// confirmFence checks that this session's fencing token is still current in pemba. It returns the response's
// consistency token.
func (s *session) confirmFence(ctx context.Context) (token string, err error) {
	state, token, err := s.follower.readSync(ctx)
	if err == nil && state.Fence != s.fence {
		return "", errFenced
	}
	return token, err
}

// confirmSchema checks that the schema and the destination have not changed since the session began. It
// returns the response's consistency token.
func (s *session) confirmSchema(ctx context.Context) (token string, err error) {
	stored, err := readSchema(ctx, s.follower.client)
	if err != nil {
		return "", err
	}
	// Check the destination to detect a restore from a backup. A restored tenant may still have the same
	// fencing token.
	if destination, err := destinationOf(stored.ConsistencyToken); err != nil || destination != s.destination {
		return "", cmp.Or(err, errFenced)
	}
	if !s.rules.matches(stored) {
		return "", errSchemaChanged
	}
	s.rules = s.rules.at(stored.DecisionTime)
	return stored.ConsistencyToken, nil
}

// report sends pemba the current faults and the time of the last complete round, if a report is due. Errors
// are only logged, because a lost report merely makes the sync look further behind.
func (s *session) report(ctx context.Context, faults []Fault) {
	f := s.follower
	if time.Now().Before(f.reportAt) {
		return
	}
	f.reportAt = time.Now().Add(f.config.ReportEvery)
	report := syncclient.Report{Fence: s.fence, CaughtUpTime: s.completeAt}
	for _, fault := range faults {
		report.Faults = append(report.Faults, strings.ToValidUTF8(fault.Detail, "?"))
	}
	if len(f.badRows) > 0 {
		report.Faults = append(report.Faults, fmt.Sprintf(`bad rows: %d; "pemba sync diff" lists them`, len(f.badRows)))
	}
	if err := syncclient.New(f.client).Report(ctx, report); err != nil && ctx.Err() == nil {
		f.log.Warn("failed to report the sync's status to pemba", "err", err)
	}
}

// logBadRows updates the follower's set of bad rows, and logs the new ones.
func (s *session) logBadRows(compared scope, found []BadRow) {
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
