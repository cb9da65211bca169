//go:build external && unix

package dbsync

import (
	"context"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

func TestFollower_RevokesAfterThePrimaryAndTheLeaderLosePower(t *testing.T) {
	s := newShop(t)
	group := pgtest.StartGroup(t, pgtest.GroupConfig{})
	zone := pgtest.NewProxy(t, group.Primary.Addr())
	s.db = group.Primary.NewDatabase(t).At(zone.Addr(), group.Standbys[0].Addr(), group.Standbys[1].Addr())
	s.exec(shopTables + postgres.InstallSQL(s.file, s.db.FollowerRole))

	// A leader has written a grant, and will never release its lease.
	s.exec("INSERT INTO viewers VALUES ('a', 'ann')")
	touch(t, s.c, "doc:a#viewer@user:ann")
	s.exec("UPDATE pemba_shop.lease SET holder = 'leader', renewed = now(), expires = now() + '1 hour'")

	survivor := s.newFollower(FollowerConfig{})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		if err := survivor.Run(ctx); err != nil {
			t.Errorf("the follower failed: %v", err)
		}
	})
	harness.Eventually(t, "the follower to wait", func() bool { return survivor.Status().State == StateStandby })

	zone.Block()
	group.Failover(t)
	s.db.At(group.Primary.Addr()).Exec(t, "DELETE FROM viewers; UPDATE pemba_shop.lease SET expires = now()")
	s.await()
}
