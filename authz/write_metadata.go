package authz

import (
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// MaxMetadataBytes is the maximum length of the metadata of a write.
const MaxMetadataBytes = 65_000

// checkMetadata validates the metadata of a write. It accepts only JSON that every API can represent in its
// watch responses.
func checkMetadata(text string) error {
	if text == "" {
		return nil
	}
	if len(text) > MaxMetadataBytes {
		return &Error{
			Reason:   apierr.RequestTooLarge,
			Detail:   apierr.LimitByteCount,
			Field:    "metadata",
			Message:  fmt.Sprintf("the metadata has %d bytes", len(text)),
			Fix:      fmt.Sprintf("send at most %d", MaxMetadataBytes),
			Metadata: map[string]string{"limit": fmt.Sprint(MaxMetadataBytes)},
		}
	}

	_, err := tuple.DecodeContext([]byte(text))
	if err != nil || !utf8.ValidString(text) || json.Unmarshal([]byte(text), new(any)) != nil {
		return fieldError(&tuple.FieldError{
			Field: "metadata",
			Value: text,
			Hint:  "use one JSON object with at most 32 levels of nesting, whose numbers fit into a double",
		})
	}
	return nil
}
