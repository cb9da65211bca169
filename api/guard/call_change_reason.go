package guard

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// reasonHeader is the request header in which a caller explains a change, in percent-encoded UTF-8. It is
	// a header rather than a field, so that clients of every API can send it.
	reasonHeader = "pemba-change-reason"
	// maxReasonBytes limits the length of a change reason after percent-decoding.
	maxReasonBytes = 1000
)

// reasonOf returns the decoded change reason of a request, or "" if it has none. It returns an error unless
// the reason is a single line without control characters or bidirectional formatting characters.
func reasonOf(ctx context.Context) (string, error) {
	values := metadata.ValueFromIncomingContext(ctx, reasonHeader)
	if len(values) == 0 {
		return "", nil
	}

	reason, err := url.PathUnescape(values[0])
	switch {
	case err != nil || len(values) > 1 || !utf8.ValidString(reason):
		return "", &authz.Error{
			Reason:  apierr.InvalidField,
			Field:   "reason",
			Message: "the header " + reasonHeader + " is malformed",
			Fix:     "send it once, as percent-encoded UTF-8; write a percent sign as %25",
		}
	case len(reason) > maxReasonBytes:
		return "", &authz.Error{
			Reason:   apierr.RequestTooLarge,
			Detail:   apierr.LimitByteCount,
			Field:    "reason",
			Message:  fmt.Sprintf("the reason has %d bytes", len(reason)),
			Fix:      fmt.Sprintf("send at most %d", maxReasonBytes),
			Metadata: map[string]string{"limit": fmt.Sprint(maxReasonBytes)},
		}
	case strings.ContainsFunc(reason, isControl):
		return "", &authz.Error{
			Reason:  apierr.InvalidField,
			Field:   "reason",
			Message: "the reason contains a line break or another control character",
			Fix:     "write one line of plain text",
		}
	}
	return reason, nil
}

func isControl(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}
