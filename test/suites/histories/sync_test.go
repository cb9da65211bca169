//go:build linux && external

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// quickTakeover is a flag that makes a standby sync follower take over after only one second.
const quickTakeover = "--takeover-timeout=1s"

// newSyncWorld starts a site with the tables of sync_world_test.go. bug names a deliberate bug, or is empty.
func newSyncWorld(t *testing.T, nodes int, postgres *pgtest.Server, bug string) *syncSite {
	t.Helper()
	return newSyncSite(t, syncSetup{
		setup:    setup{program: buildProgram(t, true), nodes: nodes, env: []string{"PEMBA_FAULT=" + bug}},
		postgres: postgres, tables: syncTables, schema: syncSchema, file: syncFile,
	})
}

func (s *syncSite) model() *syncModel {
	model, err := loadSyncModel(s.t.Context(), pgtest.Connect(s.t, s.db.OwnerURL))
	harness.NoError(s.t, err)
	return model
}

// verifySnapshots returns an error unless every revision equals a snapshot of the database, in the order of
// their commits, and the last revision equals the last snapshot.
func (s *syncSite) verifySnapshots() error {
	model := s.model()
	count := 0
	err := s.revisions(harness.Context(s.t), func(got tupleSet) error {
		count++
		clock, err := got.clock()
		if err == nil {
			err = model.advance(clock)
		}
		if err != nil {
			return fmt.Errorf("it is not a snapshot: %w", err)
		}
		if want := model.tuples(); !maps.Equal(got, want) {
			return fmt.Errorf("it is not a snapshot: for the clocks %v, it lacks %v and has too many: %v", clock, want.without(got), got.without(want))
		}
		return nil
	})
	if err == nil && model.clock != model.last() {
		return fmt.Errorf("got the clocks %v in the last revision, want %v", model.clock, model.last())
	}
	s.t.Logf("compared %d revisions with the snapshots of the transactions %v", count, model.last())
	return err
}

// verifyDiff returns an error unless "pemba sync diff" finds nothing.
func (s *syncSite) verifyDiff() error {
	out, err := s.command("sync", "diff", s.file, "--timeout", "2m").CombinedOutput()
	if err != nil {
		return fmt.Errorf("sync diff: %w\n%.2000s", err, out)
	}
	return nil
}

// randomSyncFaults returns one random fault, or sometimes several faults that affect different components.
func randomSyncFaults(rng *rand.Rand) (chosen []syncFault) {
	for len(chosen) == 0 {
		for _, faults := range syncFaults {
			if rng.IntN(3) == 0 {
				chosen = append(chosen, faults[rng.IntN(len(faults))])
			}
		}
	}
	return chosen
}

// disturb injects faults, and ends them when ctx ends or isOver returns true.
func (s *syncSite) disturb(ctx context.Context, faults []syncFault, limit time.Duration, isOver func() bool) {
	var heals []func()
	for _, f := range faults {
		s.t.Logf("%s %s, for at most %v", time.Now().Format("15:04:05.000"), f.name, limit)
		heals = append(heals, f.inject(s))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !isOver() && wait.Sleep(ctx, 20*time.Millisecond) {
	}
	for _, heal := range slices.Backward(heals) {
		heal()
	}
}

// TestSync_RevisionsAreSnapshots injects each fault once while workers change the database. In a
// simulation, it continues with random and overlapping faults.
func TestSync_RevisionsAreSnapshots(t *testing.T) {
	t.Parallel()
	seed, length := simulation(t)
	s := newSyncWorld(t, 3, pgtest.Start(t), "")
	s.addFollower(s.cluster.addresses(), s.db.FollowerURL, quickTakeover, "--compare-interval=3s")
	s.addFollower(s.cluster.addresses(), s.db.ThroughPgBouncer(t).FollowerURL, quickTakeover, "--compare-interval=3s")

	var counts syncCounts
	var workers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer workers.Wait()
	defer stop()
	for i := range syncWorkers {
		w := &syncWorker{site: s, index: i}
		work := w.changeRandomly
		if i == 0 {
			work = w.revokeRepeatedly
		}
		workers.Go(func() { work(ctx, rand.New(rand.NewPCG(seed, uint64(i))), &counts) })
	}

	// progress returns a condition that becomes true once a revocation that started after this call has
	// reached pemba.
	progress := func() func() bool {
		before := counts.revocations.Load()
		return func() bool { return counts.revocations.Load() >= before+2 || t.Failed() }
	}
	harness.Eventually(t, "the first revocations", progress())

	end := time.Now().Add(length)
	for _, f := range slices.Concat(syncFaults...) {
		s.disturb(ctx, []syncFault{f}, 1500*time.Millisecond, progress())
		harness.Eventually(t, "revocations after the fault", progress())
	}

	rng := rand.New(rand.NewPCG(seed, syncWorkers))
	for time.Now().Before(end) && !t.Failed() {
		s.disturb(ctx, randomSyncFaults(rng), 50*time.Millisecond<<rng.IntN(8), progress())
		harness.Eventually(t, "revocations after the faults", progress())
		wait.Sleep(ctx, time.Duration(rng.IntN(1000))*time.Millisecond)
	}

	harness.Eventually(t, "long transactions and truncations", func() bool { return counts.long.Load() > 0 && counts.truncations.Load() > 0 })
	stop()
	workers.Wait()
	t.Logf("%d short and %d long transactions, %d truncations, %d revocations",
		counts.short.Load(), counts.long.Load(), counts.truncations.Load(), counts.revocations.Load())

	// Wait for the transactions that were still committing when their workers stopped.
	s.db.Exec(t, "SELECT FROM clocks FOR UPDATE")
	s.awaitToken()
	harness.NoError(t, s.verifyDiff())
	harness.NoError(t, s.verifySnapshots())
}

// largeChanges are transactions that change more than 10,000 tuples. Each one shares documents with users and
// bans most of those users, or removes both the shares and the bans. If the sync splits such a change into
// writes in an unsafe order, a banned user gets access.
var largeChanges = []string{
	`INSERT INTO shares SELECT d, u FROM generate_series(1, 60) d, generate_series(1, 100) u;
	 INSERT INTO bans SELECT d, u FROM generate_series(1, 60) d, generate_series(3, 100) u`,
	"DELETE FROM bans; DELETE FROM shares",
	`INSERT INTO memberships SELECT 1, generate_series(1, 100); INSERT INTO bans SELECT d, u FROM generate_series(1, 120) d, generate_series(3, 100) u`,
	"TRUNCATE memberships, bans",
}

// TestSync_LargeChangesAllowNothingThatBothEndsDeny interrupts changes that need several writes.
func TestSync_LargeChangesAllowNothingThatBothEndsDeny(t *testing.T) {
	t.Parallel()
	seed, length := simulation(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	// Only a simulation injects faults into the cluster and the database.
	nodes, postgres := 1, pgtest.Shared(t)
	if length > 0 {
		nodes, postgres = 3, pgtest.Start(t)
	}
	s := newSyncWorld(t, nodes, postgres, "")
	s.commit("INSERT INTO users SELECT generate_series(1, 100), 0", "INSERT INTO docs SELECT generate_series(1, 120), 1, 0")
	// Raise the deletion limit, which truncating the bans would otherwise exceed.
	s.addFollower(s.cluster.addresses(), s.db.FollowerURL, quickTakeover, "--max-delete=20000")
	s.awaitToken()
	end := time.Now().Add(length)
	for i := 0; i < 2 || time.Now().Before(end); i++ {
		_, before, err := syncclient.New(s.client).List(t.Context(), "")
		harness.NoError(t, err)
		s.commit(largeChanges[i%len(largeChanges)])
		for revision, err := range s.client.Watch(harness.Context(t), pemba.WatchRequest{StartToken: before}) {
			harness.NoError(t, err)
			if len(revision.Changes) > 0 {
				break
			}
		}
		faults := syncFaults[0][:1]
		if length > 0 {
			faults = randomSyncFaults(rng)
		}
		s.disturb(t.Context(), faults, 10*time.Millisecond<<rng.IntN(8), func() bool { return length == 0 })
		s.awaitToken()
	}
	harness.NoError(t, s.verifyDiff())
	harness.NoError(t, s.verifyLargeChanges())
}

// verifyLargeChanges returns an error if a revision allows a check that is denied in the database snapshots
// both before and after it. It assumes that only worker 0 has committed, and that pemba received each
// transaction before the next one began.
func (s *syncSite) verifyLargeChanges() error {
	model := s.model()
	// next is the database snapshot that the sync is working toward. allowed holds the checks that next or
	// the preceding snapshot allows.
	var next, allowed tupleSet
	advance := func() error {
		allowed = next.allowed()
		err := model.advance(syncClock{min(model.clock[0]+1, model.last()[0])})
		next = model.tuples()
		maps.Copy(allowed, next.allowed())
		return err
	}
	if err := advance(); err != nil {
		return err
	}
	partial := 0
	err := s.revisions(harness.Context(s.t), func(got tupleSet) error {
		if maps.Equal(got, next) {
			return advance()
		}
		partial++
		if wrong := got.allowed().without(allowed); len(wrong) > 0 {
			return fmt.Errorf("it allows what is denied before and after transaction %d: %v", model.clock[0], wrong)
		}
		return nil
	})
	s.t.Logf("%d revisions had a part of one of %d transactions", partial, model.last()[0])
	if err == nil && (partial == 0 || model.clock != model.last()) {
		return fmt.Errorf("got %d partial revisions and the clocks %v, want some and %v", partial, model.clock, model.last())
	}
	return err
}

// withAndWithoutBug runs a scenario twice. The verifier must accept the run without the bug, and reject the
// run with it.
func withAndWithoutBug(t *testing.T, bug string, scenario func(*syncSite)) {
	t.Parallel()
	t.Run("correct", func(t *testing.T) {
		s := newSyncWorld(t, 1, pgtest.Shared(t), "")
		scenario(s)
		harness.NoError(t, s.verifySnapshots())
	})
	t.Run(bug, func(t *testing.T) {
		s := newSyncWorld(t, 1, pgtest.Shared(t), bug)
		scenario(s)
		if err := s.verifySnapshots(); err == nil || !strings.Contains(err.Error(), "it is not a snapshot") {
			t.Errorf("got %v, want a revision that is not a snapshot", err)
		}
	})
}

func TestSync_AGrantAndItsBanAreOneWrite(t *testing.T) {
	withAndWithoutBug(t, "sync-split-writes", func(s *syncSite) {
		s.addFollower(s.cluster.addresses(), s.db.FollowerURL)
		s.awaitToken()
		s.commit("INSERT INTO users VALUES (1, 0)", "INSERT INTO docs VALUES (1, 1, 0)", "INSERT INTO shares VALUES (1, 1)", "INSERT INTO bans VALUES (1, 1)")
		s.awaitToken()
	})
}

// The network delays a follower's grant until another follower has taken over and seen its revocation.
func TestSync_ALateWriteIsFenced(t *testing.T) {
	withAndWithoutBug(t, "sync-no-fence", func(s *syncSite) {
		proxy := newWriteDelayer(s)
		first := s.addFollower(proxy.addr, s.db.FollowerURL, quickTakeover)
		s.awaitToken()
		proxy.delays.Store(true)
		s.commit("INSERT INTO users VALUES (1, 0)", "INSERT INTO memberships VALUES (1, 1)")
		var late *emptypb.Empty
		select {
		case late = <-proxy.delayed:
		case <-harness.Context(s.t).Done():
			s.t.Fatal("got no write of the first follower")
		}
		s.kill(&first.node)
		s.commit("DELETE FROM memberships")
		s.addFollower(s.cluster.addresses(), s.db.FollowerURL, quickTakeover)
		s.awaitToken()
		err := s.cluster.conns[0].Invoke(harness.Context(s.t), pb.TupleService_Write_FullMethodName, late, new(emptypb.Empty))
		s.t.Logf("the late write returns: %v", err)
	})
}

// A writeDelayer is a proxy for the first node. While delays is true, it diverts write requests to the
// channel delayed instead of forwarding them, and never responds to them.
type writeDelayer struct {
	addr    string
	delays  atomic.Bool
	delayed chan *emptypb.Empty
	node    *grpc.ClientConn
}

func newWriteDelayer(s *syncSite) *writeDelayer {
	listener := harness.Listen(s.t)
	d := &writeDelayer{addr: listener.Addr().String(), delayed: make(chan *emptypb.Empty), node: s.cluster.conns[0]}
	server := grpc.NewServer(grpc.UnknownServiceHandler(d.forward))
	go func() { _ = server.Serve(listener) }()
	s.t.Cleanup(server.Stop)
	return d
}

// forward proxies a call that has a single request message. It decodes messages into an empty message type,
// which preserves all fields as unknown fields.
func (d *writeDelayer) forward(_ any, from grpc.ServerStream) error {
	ctx := from.Context()
	method, _ := grpc.MethodFromServerStream(from)
	request := new(emptypb.Empty)
	if err := from.RecvMsg(request); err != nil {
		return err
	}
	if method == pb.TupleService_Write_FullMethodName && d.delays.Load() {
		select {
		case d.delayed <- request:
		case <-ctx.Done():
		}
		<-ctx.Done()
		return ctx.Err()
	}
	to, err := d.node.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err == nil {
		err = to.SendMsg(request)
	}
	for err == nil {
		response := new(emptypb.Empty)
		err = to.RecvMsg(response)
		if err == nil {
			err = from.SendMsg(response)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
