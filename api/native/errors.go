package native

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// statusOf converts e to a gRPC status error. It rewrites the name of the invalid field to its path in the
// .proto files.
func statusOf(e *authz.Error) error {
	renamed := *e
	renamed.Field = protoPath(e.Field)
	return guard.NewStatus(&renamed, guard.Domain).Err()
}

// itemError converts an error to a message. It is for errors that affect only part of a request, such as one
// check in a batch. The field argument is the path of that part, or "" for the whole request.
func (b base) itemError(field string, err error) *pembav1.Error {
	e := guard.DomainError(err)
	guard.LogInternal(b.log, err, "item", field)
	switch {
	case field == "":
		field = protoPath(e.Field)
	case e.Field != "":
		field += "." + protoPath(e.Field)
	}
	item := &pembav1.Error{
		Code:     int32(guard.GRPCCode(e.Code())),
		Reason:   string(e.Reason),
		Message:  e.Error(),
		Field:    field,
		Value:    truncate(e.Value),
		Fix:      e.Fix,
		Metadata: e.ClientMetadata(),
	}
	if retry := guard.RetryDelay(e); retry > 0 {
		item.RetryDelay = durationpb.New(retry)
	}
	return item
}

func truncate(s string) string { return excerpt.Truncate(s, excerpt.MaxQuoted) }

// invalid returns the error for a field whose value cannot be used. The fix argument tells the client what to
// do.
func invalid(field, value, fix string) error {
	return &authz.Error{
		Reason:  apierr.InvalidField,
		Field:   field,
		Value:   value,
		Message: fmt.Sprintf("%s %q is not valid", field, truncate(value)),
		Fix:     fix,
	}
}

// missing returns the error for a required field that is absent. The fix argument tells the client what to
// do.
func missing(field, fix string) error {
	return &authz.Error{Reason: apierr.MissingField, Field: field, Message: field + " is missing", Fix: fix}
}

// tooMany returns the error for a repeated field that has too many elements.
func tooMany(field string, n, limit int) error {
	return &authz.Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitItemCount,
		Limit:   int64(limit),
		Field:   field,
		Value:   fmt.Sprint(n),
		Message: fmt.Sprintf("%s has %d elements", field, n),
		Fix:     fmt.Sprintf("send at most %d at a time", limit),
	}
}

// tooLong returns the error for a string field that has too many bytes.
func tooLong(field string, n, limit int) error {
	return &authz.Error{
		Reason:  apierr.RequestTooLarge,
		Detail:  apierr.LimitByteCount,
		Limit:   int64(limit),
		Field:   field,
		Value:   fmt.Sprint(n),
		Message: fmt.Sprintf("%s has %d bytes", field, n),
		Fix:     fmt.Sprintf("the limit is %d bytes", limit),
	}
}

// tupleFieldError converts a *tuple.FieldError to an API error, and returns other errors unchanged. The field
// argument is the path of the tuple or filter within the request, or "" if err has the whole path.
func tupleFieldError(field string, err error) error {
	var fe *tuple.FieldError
	if !errors.As(err, &fe) {
		return err
	}
	name := protoPath(strings.TrimPrefix(fe.Field, "filter."))
	if field != "" {
		name = field + "." + name
	}
	if fe.Value == "" {
		return missing(name, fe.Hint)
	}
	return invalid(name, fe.Value, fe.Hint)
}
