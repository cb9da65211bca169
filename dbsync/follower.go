package dbsync

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// After an error, a follower waits for minBackoff before it retries. The delay doubles up to maxBackoff until
// a round succeeds. maxBackoff is long enough for another follower to take the lease.
const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = 2 * time.Second
)

// FollowerConfig configures a Follower. Name and Database are required.
type FollowerConfig struct {
	// Name is the name of the sync. The follower reads the sync's definition from the database.
	Name string
	// Database specifies the PostgreSQL database. Its URL never appears in errors or logs.
	Database pgconnect.Config

	// MaxDelete and AllowNewDatabase have the same meaning as in Overrides. AllowNewDatabase applies only
	// to the follower's first registration.
	MaxDelete        int
	AllowNewDatabase bool

	// CompareEvery is the interval between full comparisons. The default is one hour.
	CompareEvery time.Duration
	// Takeover is the duration of this follower's lease. If the lease is not renewed for that long, another
	// follower takes over. The default is 5 seconds.
	Takeover time.Duration
	// ReportEvery is the minimum interval between status reports to pemba. The default is 10 seconds.
	ReportEvery time.Duration
	// Log receives warnings, errors and state changes. If it is nil, they are discarded.
	Log *slog.Logger
}

// A Follower continuously syncs a tenant's tuples from a PostgreSQL database. Several followers of one sync
// may run at once. One of them leads, and the others stand by.
type Follower struct {
	client *client.Client
	config FollowerConfig
	log    *slog.Logger
	board  statusBoard

	// The remaining fields are used only by the goroutine that calls Run.

	// hasStarted is true once the follower has reached both the database and pemba. From then on, it retries
	// after configuration errors instead of exiting.
	hasStarted bool
	// reportAt is when the next report is due.
	reportAt time.Time
	// database identifies the source database of the last registration. It is empty before the first
	// registration.
	database string
	// warnings holds the warnings that have already been logged.
	warnings map[string]bool
	badRows  badRowSet
}

// NewFollower returns a follower for the client's tenant. It does nothing until Run is called.
func NewFollower(c *client.Client, config FollowerConfig) *Follower {
	config.CompareEvery = cmp.Or(config.CompareEvery, time.Hour)
	config.ReportEvery = cmp.Or(config.ReportEvery, 10*time.Second)
	return &Follower{
		client:   c,
		config:   config,
		log:      cmp.Or(config.Log, slog.New(slog.DiscardHandler)).With("sync", config.Name),
		board:    statusBoard{status: Status{State: StateStarting}, currentAt: time.Now()},
		warnings: map[string]bool{},
		badRows:  badRowSet{},
	}
}

// Status returns the follower's status. It is safe for concurrent use.
func (f *Follower) Status() Status { return f.board.read() }

// A startError is a setup problem that is found before the follower has done any work. It makes Run return
// instead of retrying.
type startError struct{ error }

// Run syncs changes from the database until ctx is done, and then returns nil. Call it only once.
//
// Run returns an error only for setup problems at startup: wrong credentials, the wrong database or
// destination, or a sync that is not installed. It recovers from other errors by registering again and making
// a full comparison.
func (f *Follower) Run(ctx context.Context) error {
	f.config.Database.Log = f.log
	db, err := postgres.New(f.config.Database, f.config.Name)
	if err != nil {
		return err
	}
	defer db.Close()

	backoff := minBackoff
	for {
		before := f.Status()
		start := time.Now()
		err := f.attempt(ctx, db)
		if ctx.Err() != nil {
			return nil
		}
		if fatal, ok := errors.AsType[startError](err); ok {
			return fatal.error
		}

		switch {
		case errors.Is(err, postgres.ErrStalled):
			backoff = maxBackoff
		case f.Status().Rounds > before.Rounds:
			backoff = minBackoff
		case time.Since(start) > maxBackoff:
			// The attempt took a long time to fail. Wait longer, so that this follower does not hog the
			// lease.
			backoff = maxBackoff
		}

		f.logError(err)
		for errors.Is(err, errReleased) {
			wait.Sleep(ctx, time.Second)
			_, _, err = f.readSync(ctx)
		}
		wait.Sleep(ctx, backoff)
		backoff = min(2*backoff, maxBackoff)
	}
}

// logError logs the error that ended an attempt, and updates the follower's status.
func (f *Follower) logError(err error) {
	switch {
	case errors.Is(err, errReleased):
		if f.board.enter(StateReleased) {
			f.log.Warn(`the sync has been released; waiting for "pemba sync resume"`)
		}
	case errors.Is(err, postgres.ErrChanged), errors.Is(err, errSchemaChanged), errors.Is(err, errOutdated):
		f.log.Info("restarting the sync", "cause", err)
	default:
		f.board.enter(StateFailing)
		f.board.update(func(s *Status) { s.Errors++ })
		message := "failed to follow the database; retrying"
		if errors.As(err, new(*client.Error)) {
			message = "a request to pemba failed; retrying"
		}
		f.log.Error(message, "err", err)
	}
}

// attempt waits for the lease, registers with pemba, and follows the database until the first error.
func (f *Follower) attempt(ctx context.Context, db *postgres.DB) error {
	// Check the setup first. A follower that would fail to register must not take the lease from a working
	// follower.
	_, err := f.newSession(ctx, db)
	if err != nil && !f.hasStarted && isPermanent(err) {
		return startError{err}
	}
	if err != nil {
		return err
	}
	f.hasStarted = true
	waiting := func() {
		if f.board.enter(StateStandby) {
			f.log.Info("waiting for the other follower")
		}
	}
	return db.Lead(ctx, f.config.Takeover, waiting, func(ctx context.Context) error {
		s, err := f.newSession(ctx, db)
		if err != nil {
			return err
		}
		if err := s.register(ctx); err != nil {
			return err
		}
		return s.run(ctx)
	})
}

// warn logs a warning, unless the same warning has already been logged.
func (f *Follower) warn(warning string) {
	if !f.warnings[warning] {
		f.warnings[warning] = true
		f.log.Warn(warning)
	}
}

// isPermanent reports whether err will persist until an operator changes something.
func isPermanent(err error) bool {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return slices.Contains([]apierr.Code{
			apierr.CodeInvalidArgument, apierr.CodeNotFound, apierr.CodeFailedPrecondition, apierr.CodePermissionDenied, apierr.CodeUnauthenticated,
		}, apierr.Code(e.Code))
	}
	return errors.As(err, new(*postgres.SetupError))
}

// errReleased means that an operator has released the sync, so its followers must not write.
var errReleased = errors.New("the sync has been released")

// register registers the sync with pemba, which makes this follower the only writer of the sync's shapes. It
// returns the initial fencing token.
func (f *Follower) register(ctx context.Context, request syncclient.RegisterRequest) (client.SyncFence, error) {
	name := f.config.Name
	database := request.Source
	isFirst := f.database == ""
	if !isFirst && database != f.database {
		// Reject the new database here, because pemba may not notice the change. It forgets a sync's database
		// when the sync is removed.
		return client.SyncFence{}, otherDatabaseError(name)
	}

	request.Name = name
	request.AllowNewSource = isFirst && f.config.AllowNewDatabase
	fence, err := syncclient.New(f.client).Register(ctx, request)
	// A conflict is not fatal. The next attempt omits the shape that another sync has just taken.
	isFatal := isFirst && isPermanent(err) && !hasReason(err, client.ReasonSyncConflict)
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

// readSync fetches the sync's current state from pemba, along with the response's consistency token. It
// returns the zero state if pemba does not know the sync, and errReleased if the sync has been released.
func (f *Follower) readSync(ctx context.Context) (state syncclient.Sync, token string, err error) {
	syncs, token, err := syncclient.New(f.client).List(ctx, "")
	if err != nil {
		return syncclient.Sync{}, "", err
	}
	i := slices.IndexFunc(syncs, func(s syncclient.Sync) bool { return s.Fence.Name == f.config.Name })
	switch {
	case i < 0:
		return syncclient.Sync{}, token, nil
	case syncs[i].IsReleased:
		return syncclient.Sync{}, "", errReleased
	}
	return syncs[i], token, nil
}
