//go:build linux

package histories

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
)

// newFeatureTenant is the tenant that only a cluster of the simulated next feature level can create.
const newFeatureTenant = "next-level"

// A version is a program and the environment variables with which it runs.
type version struct {
	path string
	env  []string
}

// TestUpgrade upgrades a cluster node by node, holds its feature level, goes back to the earlier
// version, and upgrades it again, while clients read and write. Both versions take snapshots all
// the time, so each must read those of the other. "make upgrade-test" builds the earlier version
// and names it in PEMBA_FROM. The later version is the current code with one more feature level,
// which exists only in builds with the tag "faults".
func TestUpgrade(t *testing.T) {
	from := os.Getenv("PEMBA_FROM")
	if from == "" {
		t.Skip("run it with \"make upgrade-test\"")
	}
	seed, _ := simulation(t)
	next := version{buildProgram(t, true).path, []string{"PEMBA_FAULT_NEXT_LEVEL=" + newFeatureTenant}}
	p := plan{
		setup: setup{program: program{from, true}, nodes: 3, cut: true, env: []string{"PEMBA_FAULT_SNAPSHOT_BYTES=65536"}},
		seed:  seed, length: 20 * time.Minute, logf: t.Logf,
		steps: func(ctx context.Context, r *run) error { return r.upgradeAndReturn(ctx, version{path: from}, next) },
	}
	t.Run("tuples", func(t *testing.T) { runPlan(t, p) })
	t.Run("IAM", func(t *testing.T) {
		p.env = append(p.env, "PEMBA_IAM_MASTER_KEY="+credential.NewMasterKey().Text())
		r := &iamRun{run: run{plan: p, history: &history{began: time.Now()}}, world: iamWorld{facts: map[string]*fact{}}}
		r.execute(t)
	})
}

const (
	// workFor is how long the clients work with each mix of versions.
	workFor = 2 * time.Second
	// settleFor is how long they work once all nodes have the same version. It is longer because the
	// IAM checks only every 2 s whether it can update itself.
	settleFor = 6 * time.Second
)

func (r *run) upgradeAndReturn(ctx context.Context, from, to version) error {
	first := r.cluster.nodes[0]
	if err := r.replace(ctx, first, to); err != nil {
		return err
	}
	level, err := r.holdLevel(ctx, first, false)
	if err != nil {
		return err
	}
	r.logf("level %d is held", level)
	steps := []struct {
		what      string
		version   version
		isUpgrade bool
		nodes     []*node
	}{
		{"the rest is upgraded", to, true, r.cluster.nodes[1:]},
		{"all go back", from, false, r.cluster.nodes},
		{"all are upgraded again", to, true, r.cluster.nodes},
	}
	for _, s := range steps {
		for _, n := range s.nodes {
			if err := r.replace(ctx, n, s.version); err != nil {
				return fmt.Errorf("%s: %w", s.what, err)
			}
		}
		r.logf("%s", s.what)
		if s.isUpgrade {
			if err := r.requireNewFeatureRefused(ctx); err != nil {
				return err
			}
		}
		wait.Sleep(ctx, settleFor)
	}
	if now, err := r.holdLevel(ctx, first, true); err != nil || now != level {
		return fmt.Errorf("the level was held at %d and is %d: %w", level, now, err)
	}
	err = retryUntil(ctx, func() error {
		s, err := r.cluster.status(ctx, first)
		if err == nil && s.GetLevel() != store.FeatureLevel+1 {
			err = fmt.Errorf("the level is %d after its release", s.GetLevel())
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := r.useNewFeature(ctx, first); err != nil {
		return fmt.Errorf("use the new feature after the level has risen: %w", err)
	}
	wait.Sleep(ctx, settleFor)
	return nil
}

// requireNewFeatureRefused returns an error unless every node refuses the feature of the next level.
func (r *run) requireNewFeatureRefused(ctx context.Context) error {
	for _, n := range r.cluster.nodes {
		if err := r.useNewFeature(ctx, n); failover.Reason(err) != "LEVEL" {
			return fmt.Errorf("node %s answers the new feature with %v, want the reason LEVEL", n.name(), err) //nolint:errorlint // err may be nil
		}
	}
	return nil
}

// useNewFeature creates newFeatureTenant through a node. It retries after temporary errors.
func (r *run) useNewFeature(ctx context.Context, n *node) error {
	request := &pb.CreateTenantRequest{Name: newFeatureTenant}
	var result error
	err := retryUntil(ctx, func() error {
		_, result = pb.NewTenantServiceClient(r.cluster.conns[n.index]).CreateTenant(ctx, request)
		if failover.IsTemporary(result) {
			return result
		}
		return nil
	})
	return cmp.Or(err, result)
}

// replace ends a node and starts it with another version.
func (r *run) replace(ctx context.Context, n *node, v version) error {
	if err := n.signal(syscall.SIGTERM, true); err != nil {
		return err
	}
	if status := n.end(nodeTimeout); status != 0 {
		return fmt.Errorf("node %s ended with status %d:\n%s", n.name(), status, n.tail(20))
	}
	n.program = v.path
	n.env = v.env
	if err := r.cluster.start(n); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	if err := retryUntil(ctx, func() error { return r.cluster.checkHealthy(ctx) }); err != nil {
		return fmt.Errorf("after the start of %s with %s: %w\n%s", n.name(), v.path, err, n.tail(20))
	}
	wait.Sleep(ctx, workFor)
	return nil
}

// holdLevel asks n to hold the cluster's feature level, or to release it, and returns the level.
func (r *run) holdLevel(ctx context.Context, n *node, release bool) (level int, err error) {
	err = retryUntil(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		reply, err := pb.NewClusterServiceClient(r.cluster.conns[n.index]).HoldLevel(ctx, &pb.HoldLevelRequest{Release: release})
		level = int(reply.GetLevel())
		return err
	})
	if err == nil && level == 0 {
		err = errors.New("there is no level")
	}
	return level, err
}
