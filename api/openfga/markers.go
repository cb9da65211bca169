package openfga

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A marker is a phrase in an OpenFGA error message that applications search for, which makes it part of the
// API.
//
// An error may include a marker only if OpenFGA would return that marker for the same request. For example,
// applications react to "Invalid tuple" by dropping the tuple and retrying the write. If a pemba-specific
// error had that marker, a valid tuple would be silently lost.
const (
	markNoModel        = "No authorization models found"
	markExists         = "cannot write a tuple which already exists: %s: " + markExistsOrMissing
	markMissing        = "cannot delete a tuple which does not exist: %s: " + markExistsOrMissing
	markDiffers        = "attempted to write a tuple which already exists with a different condition: %s"
	markInvalidTuple   = "Invalid tuple '%s'. Reason: "
	markNoType         = "type '%s' not found"
	markNoRelation     = "relation '%s#%s' not found"
	markUserNotAllowed = "%s is not an allowed type restriction for '%s#%s'"
	// OpenFGA's errors for a duplicate write and for a missing tuple both end with this text.
	markExistsOrMissing = "tuple to be written already existed or the tuple to be deleted did not exist"
)

// withMarkers extends pemba's own message for e with the phrases that applications expect in the
// corresponding OpenFGA error.
func withMarkers(e *authz.Error, message string) string {
	switch e.Reason {
	case apierr.SchemaNotFound:
		return markNoModel + ": " + message
	case apierr.TupleAlreadyExists:
		return fmt.Sprintf(markExists, describeKey(e.Value))
	case apierr.TupleNotFound:
		return fmt.Sprintf(markMissing, describeKey(e.Value))
	case apierr.TupleConditionMismatch:
		return fmt.Sprintf(markDiffers, describeKey(e.Value))
	case apierr.TypeNotFound, apierr.RelationNotFound:
		if unknown, ok := errors.AsType[*schema.UnknownNameError](e); ok {
			return unknownNameMarker(unknown.Type, unknown.Value) + ": " + message
		}
	case apierr.SchemaViolation, apierr.InvalidField, apierr.InvalidContext:
		if key := rejectedKey(e); key != nil && isInvalidInOpenFGA(e, key) {
			return invalidTupleMarkers(e, key) + message
		}
	}
	return message
}

// describeKey rewrites a tuple key of the form object#relation@user as OpenFGA prints it in errors.
func describeKey(key string) string {
	object, rest, _ := strings.Cut(key, "#")
	relation, user, _ := strings.Cut(rest, "@")
	return fmt.Sprintf("user: '%s', relation: '%s', object: '%s'", strings.TrimSuffix(user, "#..."), relation, object)
}

// unknownNameMarker returns OpenFGA's error phrase for an unknown name. If ofType is empty, the name is a
// type. Otherwise it is a relation of that type.
func unknownNameMarker(ofType, name string) string {
	if ofType == "" {
		return fmt.Sprintf(markNoType, excerpt.Truncate(name, tuple.MaxTypeLen))
	}
	return fmt.Sprintf(markNoRelation, ofType, excerpt.Truncate(name, tuple.MaxTypeLen))
}

// invalidTupleMarkers returns the "Invalid tuple" prefix that OpenFGA would use when rejecting the given
// tuple with error e.
func invalidTupleMarkers(e *authz.Error, key *fga.TupleKey) string {
	text := key.GetObject() + "#" + key.GetRelation() + "@" + key.GetUser()
	isAboutCondition := strings.Contains(e.Field, "].caveat") || strings.Contains(e.Field, "].condition")
	if isAboutCondition && key.GetCondition() != nil {
		text += " (condition " + key.GetCondition().GetName() + ")"
	}
	markers := fmt.Sprintf(markInvalidTuple, text)
	rejected, ok := errors.AsType[*schema.NotAllowedError](e)
	switch {
	case !ok:
		// The tuple is malformed.
	case rejected.Kind == schema.UnknownType, rejected.Kind == schema.UnknownRelation:
		markers += unknownNameMarker(rejected.Type, rejected.Value) + ": "
	case rejected.Kind == schema.SubjectNotAccepted, rejected.Kind == schema.TupleOnPermission:
		markers += fmt.Sprintf(markUserNotAllowed, describeUserType(key.GetUser()), splitObject(key.GetObject()).Type, key.GetRelation()) + ": "
	}
	return markers
}

// describeUserType returns the type of a well-formed user as OpenFGA prints it in errors.
func describeUserType(user string) string {
	switch s, _ := splitUser(user); {
	case s.IsWildcard():
		return "the typed wildcard '" + user + "'"
	case s.Relation != "":
		return "'" + s.Type + "#" + s.Relation + "'"
	default:
		return "type '" + s.Type + "'"
	}
}

// isInvalidInOpenFGA reports whether OpenFGA would also call a tuple invalid. The error is pemba's reason for
// rejecting the tuple.
func isInvalidInOpenFGA(e *authz.Error, key *fga.TupleKey) bool {
	switch {
	case key.Validate() != nil:
		// OpenFGA runs its generated validators first, and their errors have different messages.
		return false
	case errors.Is(e, errControl):
		return true
	case strings.HasSuffix(e.Field, ".context"):
		// OpenFGA rejects a context only if it violates the schema. Unlike pemba, it accepts large contexts
		// and rounded numbers.
		return e.Reason == apierr.SchemaViolation && !hasRoundedNumber(key.GetCondition().GetContext().GetFields()[e.Value])
	}
	return true
}

// hasRoundedNumber reports whether v contains a number that may be the result of rounding an integer.
func hasRoundedNumber(v *structpb.Value) bool {
	nested := slices.AppendSeq(slices.Clone(v.GetListValue().GetValues()), maps.Values(v.GetStructValue().GetFields()))
	return math.Abs(v.GetNumberValue()) > tuple.MaxExactInteger || slices.ContainsFunc(nested, hasRoundedNumber)
}

// A keyError wraps the cause of an *authz.Error to record which tuple of the request was rejected.
type keyError struct {
	key *fga.TupleKey
	// cause is the previous cause of the error. It may be nil.
	cause error
}

func (e *keyError) Error() string { return fmt.Sprint("refuse tuple: ", e.cause) }

func (e *keyError) Unwrap() error { return e.cause }

// withKey returns a copy of e that records key as the rejected tuple. Use rejectedKey to retrieve it.
func withKey(e *authz.Error, key *fga.TupleKey) *authz.Error {
	keyed := *e
	keyed.Err = &keyError{key: key, cause: e.Err}
	return &keyed
}

// rejectedKey returns the request tuple that caused e, or nil if there is none.
func rejectedKey(e *authz.Error) *fga.TupleKey {
	if keyed, ok := errors.AsType[*keyError](e); ok {
		return keyed.key
	}
	if contextual, ok := errors.AsType[*authz.ContextualError](e); ok {
		key, _ := newTupleKey(contextual.Tuple) // cannot fail for a tuple that tupleOf has made
		return key
	}
	return nil
}

// withWrittenKey attaches the rejected tuple to err, if err is about one of the tuples in r. It returns other
// errors unchanged.
func withWrittenKey(err error, r *fga.WriteRequest) error {
	e, ok := errors.AsType[*authz.Error](err)
	if !ok {
		return err
	}
	var i int
	if _, scanErr := fmt.Sscanf(e.Field, "writes[%d]", &i); scanErr == nil {
		return withKey(e, r.GetWrites().GetTupleKeys()[i])
	}
	if _, scanErr := fmt.Sscanf(e.Field, "deletes[%d]", &i); scanErr == nil {
		// For a deletion, OpenFGA validates only the syntax of the user.
		if key := r.GetDeletes().GetTupleKeys()[i]; key.Validate() == nil && isMalformedUser(key.GetUser()) {
			return withKey(e, &fga.TupleKey{Object: key.GetObject(), Relation: key.GetRelation(), User: key.GetUser()})
		}
	}
	return err
}

// isMalformedUser reports whether OpenFGA would reject user as malformed in a deletion. OpenFGA accepts a
// user without a type there.
func isMalformedUser(user string) bool {
	s, err := userOf(user)
	return strings.ContainsAny(user, ":#") && (err != nil || (!s.IsWildcard() && !tuple.ValidID(s.ID)))
}
