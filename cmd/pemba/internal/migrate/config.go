package migrate

import (
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/client/bulk"
)

// Config configures a migration.
type Config struct {
	// Follow makes the migration apply the source's changes after the copy. Once Reporter.Following has been called, the
	// end of the context no longer aborts the migration, but starts the final comparison.
	Follow bool

	// Parallel is the number of stores that are copied or compared at the same time. The default is 1.
	Parallel int

	// Timeout limits each request to the source, including its retries. It is required.
	Timeout time.Duration

	// Reporter is told what happens. It is required.
	Reporter Reporter
}

// A Reporter is told about the progress of a migration. Its methods may be called concurrently.
type Reporter interface {
	// Progress is called every few seconds while tenants are copied or compared, and less often otherwise.
	Progress(Progress)

	// Copied reports that a new tenant is complete and answers requests.
	Copied(tenant string, tuples uint64, isStore bool)

	// Repaired reports how many tuples of an existing tenant had to be written or deleted.
	Repaired(tenant string, tuples int)

	// Following reports that the caller may end the context once the source gets no more writes. estimate is the
	// expected duration of the final comparison.
	Following(estimate time.Duration)

	// Stopped reports that one tenant no longer follows its source, while the migration continues.
	Stopped(Result)

	// Comparing reports that the context has ended, and that the final comparison begins.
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

// A Result describes a tenant at the end of a migration.
type Result struct {
	Tenant string

	// Err says why the tenant could not be copied or compared. If it is set, the fields below are unusable.
	Err error

	// Token is a consistency token that includes the last write.
	Token string

	// Tuples is the number of tuples in the source.
	Tuples int

	// Changes is the number of changes that were applied while following.
	Changes uint64

	// Differences counts what could not be repaired, such as models that pemba rejects. Examples describes the first ten.
	Differences int
	Examples    []string

	// Unevaluable describes every tuple of the source that pemba cannot store, or cannot evaluate as the source does.
	Unevaluable []string

	// HasSourceChanged means that somebody wrote to the source during the final comparison.
	HasSourceChanged bool

	// IsDeleted means that the source no longer has the store, but pemba does.
	IsDeleted bool
}

// Findings returns the number of reasons against a cutover, apart from Err.
func (r Result) Findings() int {
	n := r.Differences + len(r.Unevaluable)
	if r.HasSourceChanged || r.IsDeleted {
		n++
	}
	return n
}

// An IncompleteError is the failure of a restore that has already created its tenant. The tenant answers no requests.
type IncompleteError struct {
	Tenant string
	Err    error
}

func (e *IncompleteError) Error() string { return e.Err.Error() }

func (e *IncompleteError) Unwrap() error { return e.Err }

// A Conflict is a reason why a migration must leave a tenant alone.
type Conflict uint8

const (
	// NotACopy means that the tenant has data that no migration from this source has written.
	NotACopy Conflict = iota + 1
	// Written means that another client has written to the copy.
	Written
	// Deleted means that another client has deleted the copy.
	Deleted
	// TakenOver means that a later run of the migration has taken over.
	TakenOver
	// AfterCutover means that another tenant has a conflict, so applications may already use this one, too.
	AfterCutover
)

// A ConflictError reports that writing to a tenant could undo another client's changes.
type ConflictError struct {
	Tenant   string
	Conflict Conflict
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("tenant %q %s", e.Tenant, map[Conflict]string{
		NotACopy:     "is not empty, and was not copied from this address",
		Written:      "was written to by another client, so migrating to it again could undo revocations",
		Deleted:      "was deleted in pemba after it had been copied, so copying it again could undo revocations",
		TakenOver:    "was taken over by another run of this command",
		AfterCutover: "was left alone, because another client or run has changed one of these stores in pemba, so migrating could undo revocations",
	}[e.Conflict])
}
