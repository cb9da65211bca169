package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/store"
)

const (
	// defaultHashInterval is the time between two rounds of hashes.
	defaultHashInterval = time.Hour
	// hashRetries is how many rounds fit into the interval while they fail or find no majority.
	hashRetries = 12
	// hashPolls is how often in the interval a node checks whether a round is due.
	hashPolls = 60
)

// A HashRequest asks a member for its hash in the round with the given marker.
type HashRequest struct {
	Marker string
	// AfterVerdict delays the answer until the member has compared its hash with those of the voters. If
	// the member has diverged, it has then stopped answering requests.
	AfterVerdict bool
}

// A HashReport is a member's hash in one round.
type HashReport struct {
	// Hash is valid only if Problem is empty.
	Hash StateHash
	// Problem says why the member has no hash.
	Problem string
}

// Mark makes this node hash its state when it applies the write of marker. Repeating the call
// has no effect.
func (s *Service) Mark(_ context.Context, marker string) error { return s.node.hashRounds.add(marker) }

// Hash waits until this node has hashed its state for a marker that was passed to Mark.
func (s *Service) Hash(ctx context.Context, request HashRequest) (HashReport, error) {
	r := s.node.hashRounds.find(request.Marker)
	if r == nil {
		return HashReport{Problem: errUnknownRound.Error()}, nil
	}
	done := r.hashed
	if request.AfterVerdict {
		done = r.done
	}
	select {
	case <-done:
		return r.report, nil
	case <-ctx.Done():
		return HashReport{}, context.Cause(ctx)
	case <-s.node.stop:
		return HashReport{}, ErrClosed
	}
}

// runHashRounds runs until the node stops, and takes part in the rounds that Mark announces.
func (n *Node) runHashRounds() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		select {
		case r := <-n.hashRounds.added:
			n.loops.Go(func() { n.takePart(ctx, r) })
		case <-n.stop:
			n.hashRounds.cancelAll(ErrClosed)
			return
		}
	}
}

// takePart hashes this node's state for the round r, and isolates the node if the state is wrong.
func (n *Node) takePart(ctx context.Context, r *hashRound) {
	defer n.hashRounds.end(r)
	discards := n.store.Discards()
	if n.isIsolated() {
		r.publish(StateHash{}, ErrDiverged)
		return
	}
	capture, err := r.awaitCapture()
	if err != nil {
		r.publish(StateHash{}, err)
		return
	}
	began := time.Now()
	hash, err := n.hashCapture(r.ctx, capture)
	r.publish(hash, err)
	switch {
	case faulty.IgnoresDivergence:
		// This deliberate bug removes the defence. The fault harness must detect it.
	case errors.Is(err, store.ErrDamaged):
		n.isolate(discards, divergence{Detail: fmt.Sprintf("At revision %d, %s.", capture.Revision(), problemText(err))})
	case err == nil && n.judge(discards, hash, n.pollVoters(ctx, r.marker)):
		n.hashRounds.schedule(began.Add(n.cfg.hashInterval))
		return
	}
	n.hashRounds.schedule(time.Now().Add(n.cfg.hashInterval / hashRetries))
}

// hashCapture verifies the indexes of a captured state and hashes it, with pauses for other work.
func (n *Node) hashCapture(ctx context.Context, c *store.Capture) (StateHash, error) {
	select {
	case n.hashRounds.hashing <- struct{}{}:
		defer func() { <-n.hashRounds.hashing }()
	case <-ctx.Done():
		return StateHash{}, context.Cause(ctx)
	}
	c.Yield = new(throttle.Throttle).Yield
	sum, err := c.VerifiedHash(ctx)
	return StateHash{Revision: c.Revision(), Sum: sum}, err
}

// scheduleHashRounds runs until the node stops, and starts a round whenever one is due. All members do
// so, because a leader may change or be the one that is wrong. The first member's round postpones the others'.
func (n *Node) scheduleHashRounds() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for sleep(ctx, 1+rand.N(n.cfg.hashInterval/hashPolls)) {
		if !n.Ready() || !n.hashRounds.isDue() {
			continue
		}
		n.hashRounds.schedule(time.Now().Add(n.cfg.hashInterval / hashRetries))
		if _, _, err := n.startRound(ctx, n.members()); err != nil && !n.isStopping() {
			n.log.Warn("compare the state with the other members", "err", err)
		}
	}
}

// startRound makes the members hash their state at one revision. It returns the round's marker, and for
// each member the error that keeps it from taking part, or nil.
func (n *Node) startRound(ctx context.Context, members []raft.Server) (marker string, absent []error, err error) {
	marker = newUUID()
	absent = make([]error, len(members))
	n.forEachMember(members, func(i int, _ Peer) {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		absent[i] = n.hasherOf(members[i]).Mark(ctx, marker)
	})
	if !n.hasPeers() {
		// No other node has to find the same revision.
		n.hashRounds.capture(marker, n.store)
		return marker, absent, nil
	}
	if err := n.writeSystemRecord(ctx, markKey, marker); err != nil {
		return "", nil, fmt.Errorf("mark a revision: %w", err)
	}
	return marker, absent, nil
}

// collectHashes runs a round, and returns the report of each member. Members that have diverged have
// stopped answering requests by then.
func (n *Node) collectHashes(ctx context.Context, members []raft.Server) ([]HashReport, error) {
	marker, absent, err := n.startRound(ctx, members)
	if err != nil {
		return nil, err
	}
	reports := make([]HashReport, len(members))
	n.forEachMember(members, func(i int, _ Peer) {
		err := absent[i]
		if err == nil {
			reports[i], err = n.hasherOf(members[i]).Hash(ctx, HashRequest{Marker: marker, AfterVerdict: true})
		}
		if err != nil {
			reports[i] = HashReport{Problem: problemText(err)}
		}
	})
	return reports, context.Cause(ctx)
}

// hasher is a member that can hash its state: a Peer or this node's Service.
type hasher interface {
	Mark(ctx context.Context, marker string) error
	Hash(ctx context.Context, request HashRequest) (HashReport, error)
}

// hasherOf returns the hasher of the member m.
func (n *Node) hasherOf(m raft.Server) hasher {
	switch {
	case string(m.ID) == n.cfg.NodeID:
		return &Service{n}
	case !n.hasPeers():
		return unreachableHasher{}
	}
	return n.peer(m)
}

// unreachableHasher stands for another member on a node without Config.Peers.
type unreachableHasher struct{}

func (unreachableHasher) Mark(context.Context, string) error { return errNoPeers }

func (unreachableHasher) Hash(context.Context, HashRequest) (HashReport, error) {
	return HashReport{}, errNoPeers
}

// writeSystemRecord writes a record of systemTenant. It works on any member.
func (n *Node) writeSystemRecord(ctx context.Context, key, value string) error {
	ctx, cancel := context.WithTimeout(ctx, hashMarkerTimeout)
	defer cancel()
	if err := n.ensureSystemTenant(ctx); err != nil {
		return err
	}
	out, err := n.Propose(ctx, store.Command{
		Kind: store.KindWrite, Tenant: systemTenant, Actor: actor,
		Records: []store.RecordUpdate{{Key: key, Value: []byte(value)}},
	})
	if err != nil {
		return err
	}
	return out.Err()
}
