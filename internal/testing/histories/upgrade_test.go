//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/iam/credential"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
)

// TestUpgrade upgrades a cluster of an earlier version node by node, holds its feature level,
// goes back to the earlier version, and upgrades it again, while clients read and write. Both
// versions take snapshots all the time, so each must read those of the other. "make
// upgrade-test" builds the earlier version and names it in PEMBA_FROM.
func TestUpgrade(t *testing.T) {
	from := os.Getenv("PEMBA_FROM")
	if from == "" {
		t.Skip("run it with \"make upgrade-test FROM=COMMIT\"")
	}
	seed, _ := simulation(t)
	next := buildProgram(t, true)
	p := plan{
		setup: setup{program: program{from, true}, nodes: 3, cut: true, mixed: true, env: []string{"PEMBA_FAULT_SNAPSHOT_BYTES=65536"}},
		seed:  seed, length: 20 * time.Minute, logf: t.Logf,
		steps: func(ctx context.Context, r *run) error { return r.upgradeAndReturn(ctx, from, next.path) },
	}
	t.Run("tuples", func(t *testing.T) { runPlan(t, p) })
	t.Run("IAM", func(t *testing.T) {
		p.env = append(p.env, "PEMBA_IAM_MASTER_KEY="+credential.NewMasterKey().Text())
		r := &iamRun{run: run{plan: p, history: &history{began: time.Now()}}, world: iamWorld{facts: map[string]*fact{}}}
		r.execute(t)
	})
}

const (
	workFor   = 2 * time.Second // how long clients work with each mix of versions
	settleFor = 6 * time.Second // with equal ones: the IAM looks every 2 s what it can update
)

func (r *run) upgradeAndReturn(ctx context.Context, from, to string) error {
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
		what    string
		program string
		nodes   []*node
	}{
		{"the rest is upgraded", to, r.cluster.nodes[1:]},
		{"all go back", from, r.cluster.nodes},
		{"all are upgraded again", to, r.cluster.nodes},
	}
	for _, s := range steps {
		for _, n := range s.nodes {
			if err := r.replace(ctx, n, s.program); err != nil {
				return fmt.Errorf("%s: %w", s.what, err)
			}
		}
		r.logf("%s", s.what)
		if s.program == to {
			if err := r.checkLevel6(ctx, level); err != nil {
				return err
			}
		}
		pause(ctx, settleFor)
	}
	if now, err := r.holdLevel(ctx, first, true); err != nil || now != level {
		return fmt.Errorf("the level was held at %d and is %d: %w", level, now, err)
	}
	err = retryUntil(ctx, func() error {
		s, err := r.cluster.status(ctx, first)
		if err == nil && s.GetLevel() != store.FeatureLevel {
			err = fmt.Errorf("the level is %d after its release", s.GetLevel())
		}
		return err
	})
	if err == nil {
		err = r.checkLevel6(ctx, store.FeatureLevel)
		pause(ctx, settleFor)
	}
	return err
}

// replace ends a node and starts it with another program.
func (r *run) replace(ctx context.Context, n *node, program string) error {
	if err := n.signal(syscall.SIGTERM, true); err != nil {
		return err
	}
	if status := n.end(nodeTimeout); status != 0 {
		return fmt.Errorf("node %s ended with status %d:\n%s", n.name(), status, n.tail(20))
	}
	n.program = program
	if err := r.cluster.start(n); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	if err := retryUntil(ctx, func() error { return r.cluster.checkHealthy(ctx) }); err != nil {
		return fmt.Errorf("after the start of %s with %s: %w\n%s", n.name(), program, err, n.tail(20))
	}
	pause(ctx, workFor)
	return nil
}

// holdLevel holds or releases the feature level and returns it.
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
