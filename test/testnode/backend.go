package testnode

import (
	"context"
	"testing"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/pglog"
	"github.com/pemba-authz/pemba/test/harness"
)

// A Node combines the interfaces authz.Node and native.Node. It lists the methods of native.Node instead of
// embedding it, because importing package native would create an import cycle with that package's tests.
type Node interface {
	authz.Node
	Health() commitlog.Health
	Nodes(ctx context.Context) []commitlog.NodeStatus
	HoldLevel(ctx context.Context, by commitlog.Actor, hold bool) (level int, err error)
}

// A Backend is a node that uses either Raft or a database, as PEMBA_TEST_MODE selects.
type Backend struct {
	Node      Node
	Directory commitlog.Directory
	// Rejected records a rejected request in the audit trail.
	Rejected func(audit.Rejection)
}

// OpenBackend starts a node that is closed when the test ends. In database mode, all of c is ignored except
// c.Now and c.HistoryRetention.
func OpenBackend(t testing.TB, c cluster.Config) Backend {
	t.Helper()
	if UsesRaft() {
		node := Open(t, c)
		return Backend{node, commitlog.SharedLog(node), node.Rejected}
	}
	storage := NewStorage(t)
	node, err := pglog.Open(harness.Context(t), pglog.Config{
		URL:              storage.DatabaseURL,
		EvictImmediately: storage.EvictImmediately,
		NodeID:           "n1",
		Now:              c.Now,
		HistoryRetention: c.HistoryRetention,
		Log:              harness.Discard,
		// The name of the IAM's tenant is spelled out, because importing package iam would create an import
		// cycle with its tests.
		Reserved: []string{"_iam", authz.QuotasTenant},
	})
	harness.NoError(t, err)
	t.Cleanup(node.Close)
	return Backend{node, node.Directory(), node.Rejected}
}

// Service returns an authz.Service backed by b. Its checker has the default settings.
func (b Backend) Service(t testing.TB, o authz.Options) *authz.Service {
	t.Helper()
	o.Directory = b.Directory
	return authz.New(b.Node, Checker(t, check.Options{}), o)
}
