package iam

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

func with(pairs ...string) incoming {
	return readMetadata(metadata.NewIncomingContext(context.Background(), metadata.Pairs(pairs...)))
}

func TestMetadata_Bearer(t *testing.T) {
	if in := with("authorization", "bearer t1.x"); in.call.Token != "t1.x" || in.err != nil {
		t.Errorf("got %q, %v, want t1.x", in.call.Token, in.err)
	}
	if in := with(); in.call.Token != "" || in.err != nil {
		t.Errorf("without authorization: got %q, %v, want no token and no error", in.call.Token, in.err)
	}
	for _, pairs := range [][]string{
		{"authorization", "Basic abc"}, {"authorization", "Bearer "}, {"authorization", "t1.x"},
		{"authorization", "Bearer a", "authorization", "Bearer b"}, {"authorization", "Api-Key AQVN"},
	} {
		if in := with(pairs...); !isUnauthenticated(in.err) || in.call.Token != "" {
			t.Errorf("%q: got %q, %v, want no token and an authentication error", pairs, in.call.Token, in.err)
		}
	}
}

func TestMetadata_Consistency(t *testing.T) {
	for text, want := range map[string]authz.Consistency{
		"any": {Mode: authz.Any}, "at-least abc": {Mode: authz.AtLeast, Token: "abc"},
	} {
		if in := with("pemba-consistency", text); in.err != nil || !in.call.Stale || in.call.Consistency != want {
			t.Errorf("%s: got %+v, want %+v", text, in, want)
		}
	}
	for _, pairs := range [][]string{nil, {"pemba-consistency", "latest"}} {
		if in := with(pairs...); in.err != nil || in.call.Stale {
			t.Errorf("%q: got %+v, want the latest", pairs, in)
		}
	}
	for _, text := range []string{"", "ANY", "any x", "at-least", "at-least ", "exactly x", "at-least a b"} {
		if in := with("pemba-consistency", text); in.err == nil || guard.DomainError(in.err).Code() != apierr.CodeInvalidArgument {
			t.Errorf("%q: got %+v, want an error", text, in)
		}
	}
}

func TestMetadata_IdempotencyKey(t *testing.T) {
	if in := with("idempotency-key", "d9f1"); in.err != nil || in.call.Idempotency != "d9f1" {
		t.Errorf("got %+v, want the key d9f1", in)
	}
	for _, key := range []string{"two words", strings.Repeat("x", 129)} {
		if in := with("idempotency-key", key); guard.DomainError(in.err).Field != idempotencyHeader {
			t.Errorf("%q: got %+v, want an error", key, in)
		}
	}
}
