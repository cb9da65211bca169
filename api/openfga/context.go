package openfga

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// maxContextDepth limits the nesting of a context. It matches the limit of tuple.DecodeContext.
	maxContextDepth = 32
	// maxContextBytes limits the size of a context. It is a little more than the largest request that
	// OpenFGA accepts.
	maxContextBytes = 640 << 10
)

// contextOf converts and validates the context of a condition. It returns nil if the context is empty.
// Like OpenFGA, it rejects strings that contain control characters.
func contextOf(field string, context *structpb.Struct) (map[string]any, *authz.Error) {
	return decodeContext(field, context, func(text string) bool { return !strings.ContainsFunc(text, unicode.IsControl) })
}

// DecodeContext converts and validates a context whose strings may contain any characters. It returns nil if
// the context is empty. The field argument is used only in errors.
func DecodeContext(field string, context *structpb.Struct) (map[string]any, *authz.Error) {
	return decodeContext(field, context, func(string) bool { return true })
}

func decodeContext(field string, context *structpb.Struct, isValid func(string) bool) (map[string]any, *authz.Error) {
	if len(context.GetFields()) == 0 {
		return nil, nil
	}
	if n := proto.Size(context); n > maxContextBytes {
		return nil, &authz.Error{
			Reason:  apierr.RequestTooLarge,
			Detail:  apierr.LimitByteCount,
			Limit:   maxContextBytes,
			Field:   field,
			Message: fmt.Sprintf("%s has %d bytes", field, n),
			Fix:     fmt.Sprintf("the limit is %d", maxContextBytes),
		}
	}
	if err := checkValue(structpb.NewStructValue(context), 0, isValid); err != nil {
		return nil, &authz.Error{Reason: apierr.InvalidContext, Field: field, Message: field + " " + err.Error(), Err: err}
	}
	return context.AsMap(), nil
}

var errControl = errors.New("contains control characters, which are forbidden")

// checkValue recursively validates v, which is nested at the given depth. Every string and key must satisfy
// isValid.
func checkValue(v *structpb.Value, depth int, isValid func(string) bool) error {
	switch number := v.GetNumberValue(); {
	case math.IsNaN(number) || math.IsInf(number, 0):
		// Struct.AsMap would silently turn such a number into a string.
		return errors.New("contains a number that is not finite")
	case !isValid(v.GetStringValue()):
		return errControl
	case depth == maxContextDepth && (v.GetStructValue() != nil || v.GetListValue() != nil):
		return errors.New("has more than 32 levels of nesting")
	}
	for _, element := range v.GetListValue().GetValues() {
		if err := checkValue(element, depth+1, isValid); err != nil {
			return err
		}
	}
	for name, element := range v.GetStructValue().GetFields() {
		if !isValid(name) {
			return errControl
		}
		if err := checkValue(element, depth+1, isValid); err != nil {
			return err
		}
	}
	return nil
}
