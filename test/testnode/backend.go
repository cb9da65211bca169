package testnode

import (
	"context"
	"testing"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/pglog"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testmode"
)

// A Backend is a node of the mode that package testmode selects.
type Backend struct {
	Node      authz.Node
	Directory authz.Directory
	// Refused adds a refusal to the audit trail.
	Refused func(audit.Refusal)
}

// OpenBackend starts a node that is closed when the test ends. A node with a database takes only the fields
// Now and HistoryRetention from c.
func OpenBackend(t testing.TB, c cluster.Config) Backend {
	t.Helper()
	if testmode.UsesRaft() {
		node := Open(t, c)
		return Backend{node, authz.SharedLog(node), node.Refused}
	}
	storage := testmode.NewStorage(t)
	node, err := pglog.Open(harness.Context(t), pglog.Config{
		URL: storage.DatabaseURL, EvictAtOnce: storage.EvictAtOnce, NodeID: "n1", Now: c.Now, HistoryRetention: c.HistoryRetention, Log: harness.Discard,
		// The tests of package iam use this package, so it cannot import the name of the IAM's tenant.
		Reserved: []string{"_iam", authz.LimitsTenant},
	})
	harness.NoError(t, err)
	t.Cleanup(node.Close)
	return Backend{node, directory{node}, node.Refused}
}

// Service returns a service on the node, with a checker that has the default settings.
func (b Backend) Service(t testing.TB, o authz.Options) *authz.Service {
	t.Helper()
	o.Directory = b.Directory
	return authz.New(b.Node, Checker(t, check.Options{}), o)
}

// directory implements authz.Directory for a database, as package server does.
type directory struct{ *pglog.Node }

func (d directory) Open(ctx context.Context, tenant string) (authz.Log, error) {
	return d.Node.Open(ctx, tenant)
}

func (d directory) Follow(ctx context.Context, tenant string) (authz.Log, error) {
	return d.Node.Follow(ctx, tenant)
}

func (d directory) OpenAll() (authz.Log, error) { return nil, pglog.ErrNoWholeBackup }

func (d directory) Peek(tenant string) authz.Log { return d.Node.Peek(tenant) }
