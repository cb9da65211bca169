package postgres

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/internal/pgconnect"
)

var (
	// ErrChanged means that the result of Load is out of date.
	ErrChanged = errors.New("the database has restarted, the definition of the sync has changed, or its table of marks was truncated or rewritten")
	// ErrFenced means that another follower has taken over, or that the database was restored.
	ErrFenced = errors.New("another follower has taken over, or the database was restored")
	// ErrStalled means that a follower gave up its lease or its attempt to take it, because it made no progress for too long.
	ErrStalled = errors.New("the follower has read and written nothing for too long; look for a slow query or a silent connection")

	// These two errors affect only one relation, and are usually temporary.
	errBusy          = errors.New("another transaction, such as a migration, has locked one of the tables")
	errTablesChanged = errors.New("a migration is changing the tables, or their privileges")

	errSlow = errors.New("a query has timed out or was canceled; make it faster, or set a higher statement_timeout for the sync's role")
)

// A SetupError reports a problem that an operator must fix in the sync file, the URL, the privileges or the
// triggers.
type SetupError struct{ Message string }

func (e *SetupError) Error() string { return e.Message }

func setupErrorf(format string, args ...any) error { return &SetupError{fmt.Sprintf(format, args...)} }

// These are SQLSTATE codes and classes from appendix A of PostgreSQL's manual.
const (
	lockNotAvailable      = "55P03"
	deadlockDetected      = "40P01"
	queryCanceled         = "57014"
	insufficientPrivilege = "42501"
	unknownDatabase       = "3D000"
	invalidAuthorization  = "28"
)

// setupClasses lists the SQLSTATE classes that indicate a problem with a query's text, privileges or data.
var setupClasses = []string{"0A", "21", "22", "3F", "42"}

// queryError converts the driver's error for a statement to an error of this package.
func queryError(ctx context.Context, err error) error {
	server, isFromServer := errors.AsType[*pgconn.PgError](err)
	if !isFromServer {
		return fmt.Errorf("the connection to the database failed: %w", networkCause(ctx, err))
	}
	message := fmt.Sprintf("%s (SQLSTATE %s)", server.Message, server.Code)
	switch {
	case server.Code == lockNotAvailable || server.Code == deadlockDetected:
		return errBusy
	case server.Code == queryCanceled && ctx.Err() == nil:
		return errSlow
	case server.Code == insufficientPrivilege:
		return setupErrorf(`%s; grant the sync's role SELECT on the views and the listed tables ("pemba sync sql" covers the tables)`, message)
	case slices.ContainsFunc(setupClasses, func(class string) bool { return strings.HasPrefix(server.Code, class) }):
		return &SetupError{message}
	}
	return errors.New("the database reports: " + message)
}

// connectError converts the driver's error for a failed connection attempt. It discards the original message,
// which could leak the password. The message quotes the host, user or database name, and an unescaped
// character in the URL can put part of the password into those fields.
func connectError(ctx context.Context, err error) error {
	server, isFromServer := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.As(err, new(*pgconnect.URLError)):
		return &SetupError{err.Error()}
	case !isFromServer:
		return fmt.Errorf("cannot connect to the database: %w", networkCause(ctx, err))
	case strings.HasPrefix(server.Code, invalidAuthorization):
		return setupErrorf("the database rejected the credentials (SQLSTATE %s); check the user and the password in the URL, and pg_hba.conf", server.Code)
	case server.Code == unknownDatabase:
		return setupErrorf("the server has no database with the name in the URL; correct the URL")
	}
	return fmt.Errorf("the database rejected the connection (SQLSTATE %s); the log of the server or the pooler says why", server.Code)
}

// networkCause returns the underlying cause of a network error, in a form that contains no address.
func networkCause(ctx context.Context, err error) error {
	var errno syscall.Errno
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, pgconn.ErrReadOnlyConnection):
		return errors.New("no server in the URL accepts writes")
	case errors.As(err, &errno):
		return errno
	case errors.As(err, new(*net.DNSError)):
		return errors.New("the host in the URL cannot be resolved")
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errors.New("the server's certificate is not trusted; check the host and sslrootcert in the URL")
	case pgconn.Timeout(err) || errors.Is(err, context.DeadlineExceeded):
		return errors.New("the server does not answer")
	}
	return errors.New("the server closed the connection, or does not support the URL's settings for TLS and authentication")
}

func isSetupError(err error) bool { return errors.As(err, new(*SetupError)) }

func isTransient(err error) bool { return errors.Is(err, errBusy) || errors.Is(err, errTablesChanged) }
