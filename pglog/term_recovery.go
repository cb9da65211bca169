package pglog

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Loss describes whether the database is known to have lost commits.
type Loss struct {
	// IsNoticed is true if a node has detected lost commits since the last recovery.
	IsNoticed bool
	// Recovered is the time of the last recovery, or nil.
	Recovered *time.Time
}

// ReadLoss connects to a database and reports whether it has lost commits. It changes nothing.
func ReadLoss(ctx context.Context, at Location) (loss Loss, err error) {
	err = commitOnce(ctx, at, `SELECT has_loss, recovered FROM pemba_log.shared_state`, &loss.IsNoticed, &loss.Recovered)
	return loss, err
}

// Recover clears the alarm about lost commits, and ends the current term of every tenant (see TERMS.md). It
// works whether or not nodes are running.
//
// A reserved tenant's Config.RecoveryRecords are written later, by the first node that reads the tenant.
func Recover(ctx context.Context, at Location) error {
	return commitOnce(ctx, at, `SELECT pemba_log.recover()`, nil)
}

// commitOnce connects to the database, commits one statement, scans its result into dest, and disconnects.
func commitOnce(ctx context.Context, at Location, sql string, dest ...any) error {
	db, err := newDatabase(at, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer db.close()

	err = db.checkFormat(ctx)
	if rejection, ok := errors.AsType[*pgconn.PgError](err); ok && rejection.Code == "42P01" {
		return errors.New("no node has ever used this database, so there is nothing to recover; check the URL and the schema")
	}
	if err != nil {
		return err
	}

	_, err = db.commit(ctx, db.other, scanEach(nil, dest...), sql)
	return err
}
