package guard

import (
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/proto/apierr"
)

func TestReasonOf(t *testing.T) {
	longest := strings.Repeat("é", maxReasonBytes/2)
	for header, want := range map[string]string{"": "", "a+b c": "a+b c", "100%25%20s%C3%BBr": "100% sûr", strings.Repeat("%C3%A9", maxReasonBytes/2): longest} {
		got, err := reasonOf(metadata.NewIncomingContext(t.Context(), metadata.Pairs(reasonHeader, header)))
		if err != nil || got != want {
			t.Errorf("header %q: got %q and %v, want %q", header, got, err, want)
		}
	}
	for want, headers := range map[apierr.Reason][][]string{
		apierr.RequestTooLarge: {{longest + "x"}},
		apierr.InvalidField:    {{"100%"}, {"a", "b"}, {"%FF"}, {"a%0Ab"}, {"a\tb"}, {"%1B[2J"}, {"%C2%9B"}, {"%E2%80%AE"}, {"%E2%80%A8"}},
	} {
		for _, values := range headers {
			_, err := reasonOf(metadata.NewIncomingContext(t.Context(), metadata.MD{reasonHeader: values}))
			if err == nil || DomainError(err).Reason != want {
				t.Errorf("headers %q: got %v, want the reason %s", values, err, want)
			}
		}
	}
}
