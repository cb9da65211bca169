package dbsync

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/tuple"
)

// After an error, a follower waits for minBackoff. The wait doubles up to maxBackoff until a round succeeds.
const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = 2 * time.Second
)

// FollowerConfig configures a Follower. File and Database are required.
type FollowerConfig struct {
	File *syncfile.File
	// Database names the PostgreSQL database. Its URL appears in no error and no log.
	Database pgconnect.Config

	// MaxDelete and AllowNewDatabase have the same meaning as in Overrides. AllowNewDatabase applies only
	// to the follower's first registration.
	MaxDelete        int
	AllowNewDatabase bool

	// CompareEvery is the time between two whole comparisons. The default is one hour.
	CompareEvery time.Duration
	// Takeover is how long the others wait for this follower if it is silent. The default is 5 seconds.
	Takeover time.Duration
	// Log receives warnings, errors and changes of the state. The default discards them.
	Log *slog.Logger
}

// A Follower keeps the tuples of a tenant equal to a PostgreSQL database. Several followers of one sync may
// run at once. One of them leads, and the others wait.
type Follower struct {
	client *client.Client
	config FollowerConfig
	shapes []tuple.Shape
	log    *slog.Logger
	board  statusBoard

	// Only the goroutine of Run uses the remaining fields.

	// isVerified says that the setup was right once. From then on, the follower outlasts wrong setups.
	isVerified bool
	// database identifies the database of the last registration. It is empty before the first one.
	database string
	// warnings holds the warnings that have been logged.
	warnings map[string]bool
	badRows  badRowSet
}

// NewFollower returns a follower for the client's tenant. It does nothing until Run is called.
func NewFollower(c *client.Client, config FollowerConfig) *Follower {
	config.CompareEvery = cmp.Or(config.CompareEvery, time.Hour)
	return &Follower{
		client: c, config: config, shapes: shapesOf(config.File),
		log:      cmp.Or(config.Log, slog.New(slog.DiscardHandler)).With("sync", config.File.Name),
		board:    statusBoard{status: Status{State: StateStarting}, currentAt: time.Now()},
		warnings: map[string]bool{}, badRows: badRowSet{},
	}
}

// Status returns the follower's status. It is safe for concurrent use.
func (f *Follower) Status() Status { return f.board.read() }

// A startError is an error that only a person can fix, and that occurs before the follower has done any work.
type startError struct{ error }

// Run follows the database until ctx ends, and then returns nil. It returns an error only if the file, the
// schema, the triggers or the credentials are wrong at the start. After any other error it registers
// again and compares everything. Call Run only once.
func (f *Follower) Run(ctx context.Context) error {
	f.config.Database.Log = f.log
	db, err := postgres.New(f.config.Database, f.config.File)
	if err != nil {
		return err
	}
	defer db.Close()
	backoff := minBackoff
	for {
		before := f.Status()
		err := f.attempt(ctx, db)
		if ctx.Err() != nil {
			return nil
		}
		if fatal, ok := errors.AsType[startError](err); ok {
			return fatal.error
		}
		if f.Status().Rounds > before.Rounds {
			backoff = minBackoff
		}
		f.report(err)
		for errors.Is(err, errReleased) {
			sleep(ctx, confirmInterval)
			_, _, err = f.readFence(ctx)
		}
		sleep(ctx, backoff)
		backoff = min(2*backoff, maxBackoff)
	}
}

// report logs and counts the error that has ended an attempt.
func (f *Follower) report(err error) {
	switch {
	case errors.Is(err, errReleased):
		if f.board.enter(StateReleased) {
			f.log.Warn(`the sync has been released; waiting for "pemba sync resume"`)
		}
	case errors.Is(err, postgres.ErrChanged), errors.Is(err, postgres.ErrBusy), errors.Is(err, errSchemaChanged):
		f.log.Info("starting again", "cause", err)
	default:
		f.board.enter(StateFailing)
		f.board.update(func(s *Status) { s.Errors++ })
		message := "cannot follow the database; trying again"
		if errors.As(err, new(*client.Error)) {
			message = "a request to pemba has failed; trying again"
		}
		f.log.Error(message, "err", err)
	}
}

// attempt verifies the setup, waits for the lease, registers, and follows until the first error.
func (f *Follower) attempt(ctx context.Context, db *postgres.DB) error {
	s := &session{follower: f, db: db}
	err := f.verify(ctx, s)
	if err != nil && !f.isVerified && isPermanent(err) {
		return startError{err}
	}
	if err != nil {
		return err
	}
	f.isVerified = true
	waiting := func() {
		if f.board.enter(StateStandby) {
			f.log.Info("waiting for the other follower")
		}
	}
	return db.Lead(ctx, f.config.Takeover, waiting, func(ctx context.Context) error {
		fence, err := f.register(ctx, db)
		if err != nil {
			return err
		}
		if err := db.Register(ctx, fence); err != nil {
			return err
		}
		s.fence = fence
		return s.run(ctx)
	})
}

// verify checks the queries and the triggers, and sets the rules of s. Once the follower has started, a
// wrong trigger or a query that no longer fits the schema must not stop revocations.
func (f *Follower) verify(ctx context.Context, s *session) error {
	report, err := s.db.Verify(ctx)
	if err != nil {
		return err
	}
	s.rules, _, err = readRules(ctx, f.client)
	if err != nil {
		return err
	}
	if err := s.rules.requireQueries(f.shapes, report.Columns); err != nil {
		if !f.isVerified {
			return &postgres.SetupError{Message: err.Error()}
		}
		f.warn(err.Error())
	}
	warnings, err := s.db.VerifyTriggers(ctx)
	if err != nil {
		if !f.isVerified || !isPermanent(err) {
			return err
		}
		s.setupErr = err
	}
	for _, warning := range slices.Concat(report.Warnings, warnings) {
		f.warn(warning)
	}
	for _, hazard := range s.rules.hazards(f.shapes) {
		f.warn("a change that does not fit into one write may have no safe order, when " + hazard.String())
	}
	return nil
}

// warn logs a warning, unless it has done so before.
func (f *Follower) warn(warning string) {
	if !f.warnings[warning] {
		f.warnings[warning] = true
		f.log.Warn(warning)
	}
}

// isPermanent reports whether a person must change something before err can go away.
func isPermanent(err error) bool {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return slices.Contains([]apierr.Code{
			apierr.CodeInvalidArgument, apierr.CodeNotFound, apierr.CodeFailedPrecondition, apierr.CodePermissionDenied, apierr.CodeUnauthenticated,
		}, apierr.Code(e.Code))
	}
	return errors.As(err, new(*postgres.SetupError))
}

// errReleased says that the sync has been released.
var errReleased = errors.New("the sync has been released")

// register makes this follower the only writer of its shapes, and returns its first fence.
func (f *Follower) register(ctx context.Context, db *postgres.DB) (client.SyncFence, error) {
	name := f.config.File.Name
	database, err := db.Source(ctx)
	if err != nil {
		return client.SyncFence{}, err
	}
	isFirst := f.database == ""
	if !isFirst && database != f.database {
		// pemba may not notice this, because it forgets the database when a sync is removed or a tenant is restored.
		return client.SyncFence{}, otherDatabaseError(name)
	}
	if faulty.SyncNoFence {
		return client.SyncFence{Name: name, Registration: "none"}, nil
	}
	request := client.RegisterSyncRequest{Name: name, Shapes: f.shapes, Source: database, AllowNewSource: isFirst && f.config.AllowNewDatabase}
	fence, err := f.client.RegisterSync(ctx, request)
	isFatal := isFirst && isPermanent(err)
	switch {
	case err == nil:
		f.database = database
		return fence, nil
	case hasReason(err, client.ReasonSyncReleased):
		return client.SyncFence{}, errReleased
	case hasReason(err, client.ReasonSyncSourceChanged):
		err = otherDatabaseError(name)
	}
	if isFatal {
		err = startError{err}
	}
	return client.SyncFence{}, err
}

// readFence returns the sync's fence in the latest view, and the token of that view. The fence is zero if
// pemba does not know the sync. The error is errReleased if the sync has been released.
func (f *Follower) readFence(ctx context.Context) (fence client.SyncFence, token string, err error) {
	syncs, token, err := f.client.ListSyncs(ctx, "")
	if err != nil {
		return client.SyncFence{}, "", err
	}
	i := slices.IndexFunc(syncs, func(s client.Sync) bool { return s.Fence.Name == f.config.File.Name })
	switch {
	case i < 0:
		return client.SyncFence{}, token, nil
	case syncs[i].IsReleased:
		return client.SyncFence{}, "", errReleased
	}
	return syncs[i].Fence, token, nil
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
