package native

import (
	"errors"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Errors from package authz identify the invalid field by that package's own names. The functions in this
// file rewrite those names as paths in the .proto messages. They run only when a request fails.

// fieldSuffixes maps the last part of a field path in package authz to its name in the .proto files.
var fieldSuffixes = []struct{ domain, proto string }{
	{"caveat.context", "caveat.context_json"},
	{"context", "context_json"},
	{"metadata", "metadata_json"},
	{"caveat", "caveat.name"},
	{"expiration", "expire_time"},
	{"expires", "expire_time"},
	{"from", "start_token"},
	{"to", "end_token"},
	// An element of contextual_tuples is itself the tuple, so the path has no ".tuple".
	{"].tuple", "]"},
}

// protoPath converts a field path of package authz to the path in the .proto messages.
func protoPath(field string) string {
	for _, end := range fieldSuffixes {
		before, ok := strings.CutSuffix(field, end.domain)
		if !ok {
			continue
		}
		// A suffix counts only if it is a whole element of the path.
		applies := before == "" || before[len(before)-1] == '.'
		if end.domain[0] == ']' {
			applies = strings.HasPrefix(field, "contextual_tuples[")
		}
		if applies {
			return before + end.proto
		}
	}
	return field
}

// withFieldRenamed replaces a prefix of the field path in an *authz.Error, and returns the modified copy.
// Errors that do not have the prefix are returned unchanged.
func withFieldRenamed(err error, from, to string) error {
	var e *authz.Error
	if !errors.As(err, &e) {
		return err
	}
	rest, ok := strings.CutPrefix(e.Field, from)
	if !ok {
		return err
	}
	renamed := *e
	renamed.Field = to + rest
	return &renamed
}

// withFlatField is for requests that have a field such as subject_type where a check has subject.type. It
// renames that field in an error, and in a message that begins with it.
func withFlatField(err error, from, to string) error {
	e, ok := errors.AsType[*authz.Error](err)
	if !ok || e.Field != from {
		return err
	}
	renamed := *e
	renamed.Field = to
	if rest, ok := strings.CutPrefix(e.Message, from+" "); ok {
		renamed.Message = to + " " + rest
	}
	return &renamed
}

// withFieldPrefix returns a copy of err with the given field name prepended to its field path. Errors that
// name no field are returned unchanged.
func withFieldPrefix(field string, err error) error {
	var e *authz.Error
	if !errors.As(err, &e) || e.Field == "" {
		return err
	}
	renamed := *e
	renamed.Field = field + "." + e.Field
	return &renamed
}

// withConsistencyField rewrites an error about the consistency token so that it names the request field that
// carried the token: consistency.at_least or consistency.exactly.
//
// An out-of-range error without a field name is also blamed on the token. It means that a revision cannot be
// read, and the token is what selects the revision.
func withConsistencyField(err error, c authz.Consistency) error {
	var field string
	switch c.Mode {
	case authz.AtLeast:
		field = "consistency.at_least"
	case authz.Exactly:
		field = "consistency.exactly"
	default:
		return err
	}
	var e *authz.Error
	if errors.As(err, &e) && e.Code() == apierr.CodeOutOfRange && e.Field == "" {
		renamed := *e
		renamed.Field = field
		renamed.Value = c.Token
		return &renamed
	}
	return withFieldRenamed(err, "consistency.token", field)
}

// withPreconditionField rewrites an error about the filter or the token of a precondition so that it names
// the field that the client set, such as preconditions[0].tuples_exist.
func withPreconditionField(err error, preconditions []*pembav1.Precondition) error {
	for i, p := range preconditions {
		field := elementPath("preconditions", i)
		switch p.GetCondition().(type) {
		case *pembav1.Precondition_TuplesExist:
			err = withFieldRenamed(err, field+".filter", field+".tuples_exist")
		case *pembav1.Precondition_TuplesAbsent:
			err = withFieldRenamed(err, field+".filter", field+".tuples_absent")
		case *pembav1.Precondition_RelationUnchanged_:
			err = withFieldRenamed(err, field+".since", field+".relation_unchanged.since")
		case *pembav1.Precondition_SchemaUnchangedSince:
			err = withFieldRenamed(err, field+".since", field+".schema_unchanged_since")
		case *pembav1.Precondition_UpdatesUnchangedSince:
			err = withFieldRenamed(err, field+".since", field+".updates_unchanged_since")
		}
	}
	return err
}
