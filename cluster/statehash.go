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
	// hashRetries is how many rounds fit into the interval while they fail or find no majority.
	hashRetries = 12
	// hashPolls is how often in the interval a node checks whether a round is due.
	hashPolls = 60
)

// A HashReport is a member's hash in one round.
type HashReport struct {
	// Hash is valid only if Problem is empty.
	Hash StateHash
	// Version is the version of the member's program. Another version may compute other hashes.
	Version string
	// Problem says why the member has no hash.
	Problem string
}

// Mark makes this node hash its state when it applies the write of marker. Repeating the call
// has no effect.
func (s *Service) Mark(_ context.Context, marker string) error {
	r, err := s.node.hashRounds.add(marker)
	if r != nil {
		go s.node.takePart(r) // ends when the round is canceled, at the latest
	}
	return err
}

// Hash waits until this node has hashed its state for a marker that was passed to Mark.
func (s *Service) Hash(ctx context.Context, marker string) (HashReport, error) {
	r := s.node.hashRounds.find(marker)
	if r == nil {
		return HashReport{Problem: errUnknownRound.Error()}, nil
	}
	select {
	case <-r.hashed:
		return r.report, nil
	case <-ctx.Done():
		return HashReport{}, context.Cause(ctx)
	case <-s.node.stop:
		return HashReport{}, ErrClosed
	}
}

// takePart hashes this node's state for the round r, and compares the result with those of the voters.
func (n *Node) takePart(r *hashRound) {
	defer n.hashRounds.end(r)
	capture, err := r.awaitCapture()
	if err != nil {
		r.publish(HashReport{Problem: problemText(err)})
		return
	}
	began := time.Now()
	hash, err := n.hashCapture(r.ctx, capture)
	if err == nil {
		r.publish(HashReport{Hash: hash, Version: n.cfg.Version})
	} else {
		r.publish(HashReport{Problem: problemText(err)})
	}
	switch {
	case faulty.IgnoresDivergence:
		// This deliberate bug removes the defence. The fault harness must detect it.
	case errors.Is(err, store.ErrDamaged):
		n.judgeIndex(fmt.Errorf("at revision %d, %w", hash.Revision, err), n.pollVoters(r))
	case err == nil && n.judgeHash(hash, n.pollVoters(r)):
		n.hashRounds.schedule(began.Add(n.cfg.VerifyInterval))
		return
	}
	n.hashRounds.schedule(time.Now().Add(n.cfg.VerifyInterval / hashRetries))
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

// verifyRegularly runs until the node stops. It reads the node's files once in each interval, and starts a round
// of hashes whenever one is due. All members start rounds, because a leader may change or be the one that is
// wrong. The first member's round postpones the others'.
func (n *Node) verifyRegularly() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	filesReadAt := time.Now()
	for sleep(ctx, 1+rand.N(1+n.cfg.VerifyInterval/hashPolls)) {
		if time.Since(filesReadAt) >= n.cfg.VerifyInterval {
			n.verifyFiles(ctx)
			filesReadAt = time.Now()
		}
		if !n.Ready() || !n.hashRounds.isDue() {
			continue
		}
		n.hashRounds.schedule(time.Now().Add(n.cfg.VerifyInterval / hashRetries))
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

// collectHashes runs a round, and returns the report of each member.
func (n *Node) collectHashes(ctx context.Context, members []raft.Server) ([]HashReport, error) {
	marker, absent, err := n.startRound(ctx, members)
	if err != nil {
		return nil, err
	}
	reports := make([]HashReport, len(members))
	n.forEachMember(members, func(i int, _ Peer) {
		err := absent[i]
		if err == nil {
			reports[i], err = n.hasherOf(members[i]).Hash(ctx, marker)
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
	Hash(ctx context.Context, marker string) (HashReport, error)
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

func (unreachableHasher) Hash(context.Context, string) (HashReport, error) {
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
