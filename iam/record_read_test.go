package iam

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

// A node that has lost contact with the leader must reject "at least" reads once its data is too stale.
// Otherwise a subject could keep a revoked role by sending an old consistency token.
func TestRead_AtLeastIsNoStalerThanAny(t *testing.T) {
	s := newTestIAM(t)
	seen := s.newFolder("f")
	v := s.now()
	// A negative MaxStaleness makes the node behave as if it had lost the leader long ago.
	stale := authz.New(s.node, s.check, authz.Options{Now: s.clock.Load, MaxStaleness: -time.Second})
	lost := New(Config{Master: s.config.Master, Log: s.config.Log, Service: stale})
	call := *s.owner
	if _, err := lost.Folder(t.Context(), &call, seen.ID); err != nil {
		t.Fatal("latest:", err)
	}
	call.Stale, call.Consistency = true, authz.Consistency{Mode: authz.AtLeast, Token: v.Token}
	if _, err := s.Folder(t.Context(), &call, seen.ID); err != nil {
		t.Fatal("where the leader is known:", err)
	}
	_, err := lost.Folder(t.Context(), &call, seen.ID)
	s.rejects("NODE_STALE", err)
	call.Consistency = authz.Consistency{Mode: authz.Any}
	_, err = lost.Folder(t.Context(), &call, seen.ID)
	s.rejects("NODE_STALE", err)
}
