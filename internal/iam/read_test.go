package iam

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Subjects whose role was revoked must not retain read access on a node without a
// leader by requesting a view that is at least an old one.
func TestRead_AtLeastIsNoStalerThanAny(t *testing.T) {
	s := newTestIAM(t)
	seen := s.newFolder("f") // and with it a view
	v := s.now()
	lost := New(Config{Master: s.config.Master, Log: s.config.Log,
		Service: authz.New(s.node, s.check, authz.Options{Now: s.clock.Load, MaxStaleness: -time.Second})}) // as if the last contact with a leader was long ago
	call := *s.owner
	if _, err := lost.Folder(t.Context(), &call, seen.ID); err != nil {
		t.Fatal("latest:", err)
	}
	call.Stale, call.Consistency = true, authz.Consistency{Mode: authz.AtLeast, Token: v.Token}
	if _, err := s.Folder(t.Context(), &call, seen.ID); err != nil {
		t.Fatal("where the leader is known:", err)
	}
	_, err := lost.Folder(t.Context(), &call, seen.ID)
	s.refuses("STALE", err)
	call.Consistency = authz.Consistency{Mode: authz.Any}
	_, err = lost.Folder(t.Context(), &call, seen.ID)
	s.refuses("STALE", err)
}
