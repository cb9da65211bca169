package openfga

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// checkIDs returns an error if a store ID or a model ID is malformed. The model ID may be empty, which
// selects the newest model.
func checkIDs(store, model string) error {
	const fix = "use a ULID: 26 digits and capital letters"
	switch {
	case !isID(store):
		return invalid("store_id", store, fix)
	case model != "" && !isID(model):
		return invalid("authorization_model_id", model, fix)
	}
	return nil
}

// isID reports whether s has the form of a ULID, which OpenFGA uses for its IDs.
func isID(s string) bool {
	return len(s) == 26 && strings.Trim(s, "0123456789ABCDEFGHJKMNPQRSTVWXYZ") == ""
}

// A violation is the error type that the generated Validate methods of OpenFGA's messages return.
type violation interface {
	Field() string
	Reason() string
	Cause() error
}

// A validatable is a message that has a generated validator.
type validatable interface{ Validate() error }

// validate runs a request's generated validator and converts its error.
//
// The validators use regular expressions that take longer than a permission check. Checks, writes and most
// lists therefore skip this function, and validate their requests while converting them.
func validate(r validatable) *authz.Error {
	var path []string
	var last violation
	// The violations form a chain from the outermost message to the invalid field.
	for v, ok := r.Validate().(violation); ok; v, ok = v.Cause().(violation) {
		path = append(path, v.Field())
		last = v
	}
	if last == nil {
		return nil
	}
	field := excerpt.Truncate(strings.Join(path, "."), 2*excerpt.MaxQuoted)
	e := &authz.Error{Reason: apierr.InvalidField, Field: field, Message: field + ": " + last.Reason()}
	switch {
	case field == "ContinuationToken":
		return withCode(e, invalidToken)
	case field == "PageSize":
		return withCode(e, invalidPageSize)
	case strings.Contains(last.Reason(), "no more than"):
		// The generated validators use these words for a list or a map with too many elements.
		e.Reason, e.Detail = apierr.RequestTooLarge, apierr.LimitItemCount
	}
	return e
}

// pageSizeOf returns the requested page size, or defaultPageSize if the request has none.
func pageSizeOf(size *wrapperspb.Int32Value) int {
	return cmp.Or(int(size.GetValue()), defaultPageSize)
}
