package openfga

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// checkIDs validates the IDs of a store and of a model, "" = the newest.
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

// isID applies the pattern of OpenFGA's IDs.
func isID(s string) bool {
	return len(s) == 26 && strings.Trim(s, "0123456789ABCDEFGHJKMNPQRSTVWXYZ") == ""
}

// A violation is an error of a generated Validate method.
type violation interface {
	Field() string
	Reason() string
	Cause() error
}

// validate applies the rules in the definition of a message. Their regular expressions take longer than
// a check, so questions and writes are validated while they are translated.
func validate(r interface{ Validate() error }) *authz.Error {
	var path []string
	var last violation
	for v, ok := r.Validate().(violation); ok; v, ok = v.Cause().(violation) {
		path, last = append(path, v.Field()), v
	}
	if last == nil {
		return nil
	}
	field := guard.Truncate(strings.Join(path, "."), 2*guard.MaxQuoted)
	e := &authz.Error{Reason: apierr.InvalidField, Field: field, Message: field + ": " + last.Reason()}
	switch {
	case field == "ContinuationToken":
		return withNumber(e, invalidToken)
	case field == "PageSize":
		return withNumber(e, invalidPageSize)
	case strings.Contains(last.Reason(), "no more than"):
		e.Reason = apierr.TooMany
	}
	return e
}

// pageSizeOf returns the size of a page for a validated request.
func pageSizeOf(size *wrapperspb.Int32Value) int {
	return cmp.Or(int(size.GetValue()), defaultPageSize)
}
