package iam

import (
	"testing"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/authz"
)

func TestCheckMigrations_RefusesUnfinishedData(t *testing.T) {
	if err := newEmptyIAM(t).CheckMigrations(t.Context()); err != nil {
		t.Errorf("before the initialization: %v", err)
	}
	for _, update := range []authz.RecordUpdate{
		{Key: "federations-converted", Delete: true},
		{Key: "quota-counting", Delete: true},
		{Key: "quota-counting", Value: []byte("0")},
	} {
		s := newTestIAM(t)
		if err := s.CheckMigrations(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := s.tenant.Commit(t.Context(), maintenance, authz.ReservedWrite{At: s.now(), Records: []authz.RecordUpdate{update}}); err != nil {
			t.Fatal(err)
		}
		s.refuses("UNFINISHED_MIGRATION", s.CheckMigrations(t.Context()))
		s.refuses("UNFINISHED_MIGRATION", s.CompileSchema(t.Context()))
	}
}

func TestInitialize_NeedsTheMinimumFeatureLevel(t *testing.T) {
	s := newEmptyIAMWith(t, cluster.Config{Level: minFeatureLevel - 1})
	_, err := s.Initialize(t.Context(), maintenance, InitializeRequest{PublicPEM: rootKeys().public})
	s.refuses("LEVEL", err)
	newEmptyIAMWith(t, cluster.Config{Level: minFeatureLevel}).found()
}
