package guard

import (
	"context"
	"testing"
)

func TestHoldObjects_AdmitsOneLargeDecodingAtATime(t *testing.T) {
	const objects = 1 << 20
	hold := func(ctx context.Context) {
		release, err := HoldObjects(ctx, objects)
		if err != nil {
			t.Errorf("the first decoding: got %v, want no error", err)
			return
		}
		defer release()
		if _, err := HoldObjects(ctx, objects); err == nil {
			t.Error("a second decoding: got no error, want the budget to be exhausted")
		}
	}
	withAllProtocols(t, Config{MaxBytes: 1 << 20}, hold, func(t *testing.T, _ *fixture, send func(request) string) {
		// The second request passes only if the first has released its memory.
		for range 2 {
			if reason := send(request{}); reason != "" {
				t.Fatal(reason)
			}
		}
	})
}
