package store

import "fmt"

// Code is the result of a command.
type Code uint8

const (
	OK          Code = iota
	CodeInvalid      // Validate failed, or a second KindInit
	CodeTenantUnknown
	CodeTenantExists
	CodeTenantIncarnation // the tenant was deleted and created again
	CodeAlreadyExists     // update Index creates an existing tuple
	CodePrecondition      // precondition Index does not hold
	CodeSchemaChanged     // SchemaRevision is not the current schema's revision
	CodeShapeInUse        // there are live tuples of shape Empty[Index]
	CodeRequestReused     // the request ID was used with another body
	CodeRequestTooOld     // the request ID is older than RequestWindow
	CodeHorizon           // Since of precondition Index is below the horizon
	CodeExhausted         // the tenant has too many tuple versions
	CodeTooManyReplaced   // OpReplace would delete more than MaxReplaced tuples, up to update Index
	CodeCount             // Counts[Index] would exceed its limit; see Outcome.ExceededCount
	CodeAbsent            // update Index deletes a tuple that does not exist; see Command.RefuseAbsent
	CodeDiffers           // update Index creates a tuple that exists in another form; see Command.AcceptEqual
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
}

func (c Code) String() string {
	if int(c) < len(codeText) {
		return codeText[c]
	}
	return fmt.Sprintf("code %d", uint8(c))
}

// Outcome is the result of one command. It is the same on every replica.
type Outcome struct {
	Code     Code
	Revision uint64 // at which it took effect or failed; for a replay, that of the first time
	Index    int    // the update, precondition or shape that Code refers to
	Detail   string // the cause, for people
	Replayed bool   // answered from the stored outcome of the request ID

	// Counts says what a successful write did to tuples. It is zero for all other outcomes.
	Counts WriteCounts
}

// Err returns nil for OK and an *OutcomeError otherwise.
func (o Outcome) Err() error {
	if o.Code == OK {
		return nil
	}
	return &OutcomeError{o}
}

// OutcomeError is an Outcome that is not OK, as an error.
type OutcomeError struct{ Outcome Outcome }

func (e *OutcomeError) Error() string {
	if e.Outcome.Detail == "" {
		return e.Outcome.Code.String()
	}
	return e.Outcome.Code.String() + ": " + e.Outcome.Detail
}
