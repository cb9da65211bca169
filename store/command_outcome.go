package store

import "fmt"

// Code is the result of a command.
type Code uint8

const (
	// OK means that the command succeeded.
	OK Code = iota
	// CodeInvalid means that the command is malformed or not possible, such as a second KindInit.
	CodeInvalid
	// CodeTenantUnknown means that the tenant does not exist.
	CodeTenantUnknown
	// CodeTenantExists means that the name of a new tenant is taken.
	CodeTenantExists
	// CodeTenantIncarnation means that the tenant was deleted and created again.
	CodeTenantIncarnation
	// CodeAlreadyExists means that Updates[Index] creates a tuple that exists.
	CodeAlreadyExists
	// CodePrecondition means that Preconditions[Index] does not hold. For KindOpenTenant, it means that the
	// tenant may have changed after Command.VerifiedAt.
	CodePrecondition
	// CodeSchemaChanged means that the schema or the syncs have changed since the command was validated. The
	// command must be validated again. See Command.SchemaRevision and Command.SyncsCheckedAt.
	CodeSchemaChanged
	// CodeShapeInUse means that some stored tuples have the shape Empty[Index].
	CodeShapeInUse
	// CodeRequestReused means that the request ID was already used for a different write.
	CodeRequestReused
	// CodeRequestTooOld means that the request ID is older than RequestWindow, or that the tenant has already
	// evicted IDs of that age. See Options.MaxRequests and Command.ForgetsRequests.
	CodeRequestTooOld
	// CodeHorizon means that Preconditions[Index].Since is too old. Either it is below the horizon, or a
	// PreNoneWritten or PreSingle precondition would have to scan too many newer tuples.
	CodeHorizon
	// CodeExhausted means that the tenant has reached its limit of tuple versions.
	CodeExhausted
	// CodeTooManyReplaced means that the command's OpReplace updates would delete more than MaxReplaced
	// tuples. Updates[Index] is the update that exceeds the limit.
	CodeTooManyReplaced
	// CodeCount means that Counts[Index] would exceed its limit. See Outcome.ExceededCount.
	CodeCount
	// CodeAbsent means that Updates[Index] deletes a tuple that does not exist, and
	// Command.RejectAbsent is set.
	CodeAbsent
	// CodeDiffers means that Updates[Index] creates a tuple that exists with another caveat, context
	// or expiry, and Command.AcceptEqual is set.
	CodeDiffers
	// CodeRequestInFuture means that the time in the request ID is too far ahead of the command's time.
	CodeRequestInFuture
	// CodeNotSingle means that Updates[Index] violates a single relation, which allows each object only one
	// tuple. Either the object would get a second tuple, or FitsSingle rejects the tuple. See
	// SingleRelations.
	CodeNotSingle
	// CodeCycle means that Updates[Index] would create a cycle in the acyclic relations.
	CodeCycle
	// CodeTooDeep means that the cycle check for Updates[Index] would have to follow more than MaxFollowed
	// tuples.
	CodeTooDeep
	// CodeTooManyFollowed means that the command's cycle checks would visit too many ancestors in total.
	// Updates[Index] is the update that exceeds the limit.
	CodeTooManyFollowed
	// CodeFactsChanged means that the permission checks must be evaluated again. Either Facts.Tuples[Index]
	// no longer holds, or the facts are not valid at the command's time (see Outcome.RejectedTime).
	CodeFactsChanged
)

var codeText = [...]string{
	OK:                    "ok",
	CodeInvalid:           "invalid command",
	CodeTenantUnknown:     "no such tenant",
	CodeTenantExists:      "tenant exists",
	CodeTenantIncarnation: "the tenant was deleted and created again",
	CodeAlreadyExists:     "tuple exists",
	CodePrecondition:      "precondition failed",
	CodeSchemaChanged:     "the schema has changed",
	CodeShapeInUse:        "tuples are stored that the new schema does not allow",
	CodeRequestReused:     "the request ID was already used for another write",
	CodeRequestTooOld:     "the request ID is too old",
	CodeHorizon:           "precondition looks back past the horizon",
	CodeExhausted:         "too many tuple versions",
	CodeTooManyReplaced:   "too many tuples to replace in one write",
	CodeCount:             "a counter would exceed its limit",
	CodeAbsent:            "tuple does not exist",
	CodeDiffers:           "tuple exists with another caveat",
	CodeRequestInFuture:   "the request ID is from the future",
	CodeNotSingle:         "the relation is single",
	CodeCycle:             "the relation is acyclic",
	CodeTooDeep:           "too many tuples above one of an acyclic relation",
	CodeTooManyFollowed:   "too many tuples above those of one write",
	CodeFactsChanged:      "the facts behind a check have changed",
}

func (c Code) String() string {
	if int(c) < len(codeText) {
		return codeText[c]
	}
	return fmt.Sprintf("code %d", uint8(c))
}

// An Outcome is the result of one command. It is the same on every node.
type Outcome struct {
	Code Code
	// Revision is the revision at which the command took effect or failed. For a replayed outcome, it
	// is the revision of the first attempt.
	Revision uint64
	// Index is the position of the update, precondition, shape or counter that caused the failure.
	Index int
	// Detail explains the failure to a human reader.
	Detail string
	// Replayed is true if the command was a retry, and this is the stored outcome of the first attempt.
	Replayed bool

	// Counts holds the numbers of tuples that a successful write created, changed, deleted or left unchanged.
	// It is zero for all other outcomes.
	Counts WriteCounts
}

// Err returns nil for OK and an *OutcomeError otherwise.
func (o Outcome) Err() error {
	if o.Code == OK {
		return nil
	}
	return &OutcomeError{o}
}

// An OutcomeError is the error for a command that failed.
type OutcomeError struct{ Outcome Outcome }

func (e *OutcomeError) Error() string {
	if e.Outcome.Detail == "" {
		return e.Outcome.Code.String()
	}
	return e.Outcome.Code.String() + ": " + e.Outcome.Detail
}

// WriteCounts summarizes the effect of a write on its tuples.
type WriteCounts struct {
	// Created counts the written tuples that did not exist or had expired.
	Created int
	// Changed counts the tuples whose caveat, context or expiry changed.
	Changed int
	// Deleted counts the deleted tuples, including those that OpReplace deleted.
	Deleted int
	// Unchanged counts the updates that had no effect: writing a tuple that is already stored, or deleting
	// one that is not.
	Unchanged int
}

// Add adds other to c.
func (c *WriteCounts) Add(other WriteCounts) {
	c.Created += other.Created
	c.Changed += other.Changed
	c.Deleted += other.Deleted
	c.Unchanged += other.Unchanged
}
