package migrate

import (
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/client/bulk"
)

// Config configures a move.
type Config struct {
	// Follow makes the move apply the changes of the source after the copy, until its context ends.
	// The end of the context then does not abort the move. It applies the remaining changes and
	// compares both sides.
	Follow bool

	// Timeout limits each request to the source, with its repetitions. It is required.
	Timeout time.Duration

	// Reporter is told what happens. It is required.
	Reporter Reporter
}

// A Reporter is told about the progress of a move. Its methods may be called concurrently.
type Reporter interface {
	// NewCounter returns the Counter for a long task. unit says what it counts, such as "tuples".
	NewCounter(unit string) Counter

	// Copied reports that a tenant is complete and answers requests.
	Copied(tenant string, tuples uint64, isStore bool)

	// Following reports that the caller may now end the context, once the source gets no more writes.
	Following()

	// Comparing reports that the context has ended, and that the move is finishing.
	Comparing()

	// Retrying reports a temporary failure of the source or of the cluster.
	Retrying(err error)

	// Warning reports a way in which pemba may decide differently from the source.
	Warning(text string)

	// Unsafe reports that changes of the source are about to be written without a safe order.
	Unsafe(hazards []bulk.Hazard)
}

// A Counter shows the progress of one task.
type Counter interface {
	// Begin reports the count that an earlier run has already reached.
	Begin(count int64)

	// Show reports the current count.
	Show(count int64)

	// Done reports the final count.
	Done(count int64)
}

// A Result describes a finished move.
type Result struct {
	Tenant string

	// Token is the consistency token of the last write.
	Token string

	// Tuples is the number of tuples in the source.
	Tuples int

	// Changes is the number of changes that were applied after the copy.
	Changes uint64

	// Differences counts what the final comparison has found: tuples that only one side has in that
	// form, models that pemba refuses, and another schema. Examples describes the first ten of them.
	Differences int
	Examples    []string
}

// A Stage is a part of a move.
type Stage uint8

const (
	// Copying is the restore of the tenant. After a failure, the tenant exists but answers nothing.
	Copying Stage = iota + 1

	// Comparing is the comparison of a move that does not follow. After a failure, the tenant is a
	// complete copy.
	Comparing

	// Following covers everything after the copy in a move that follows. After a failure, the tenant
	// answers requests, but may lack changes of the source.
	Following
)

// A StageError is the failure of a move that has already created its tenant.
type StageError struct {
	Stage  Stage
	Tenant string
	Err    error
}

func (e *StageError) Error() string { return e.Err.Error() }

func (e *StageError) Unwrap() error { return e.Err }

// A NotEmptyError reports that a move was refused because its tenant already has a schema.
type NotEmptyError struct{ Tenant string }

func (e *NotEmptyError) Error() string { return fmt.Sprintf("tenant %q is not empty", e.Tenant) }
