package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

const (
	// hashRetries sets the retry rate for hash rounds that fail or find no majority. They are retried this
	// many times per Config.VerifyInterval.
	hashRetries = 12
	// hashPolls is the minimum number of times per Config.VerifyInterval that a node checks whether a hash
	// round is due.
	hashPolls = 60
)

// verifier checks this node's files for corruption, and compares the hash of its state with the voters'
// hashes. HEALTH.md explains how the node reacts to each finding.
type verifier struct {
	*core
	proposer   *proposer
	hashRounds *hashRounds
}

// A HashReport is the hash of one member's state in one hash round.
type HashReport struct {
	// Hash is valid only if Problem is empty.
	Hash StateHash
	// Version is the version of the member's binary. Different versions may compute different hashes for the
	// same state.
	Version string
	// Problem, if not empty, explains why the member has no hash.
	Problem string
}

// mark implements Service.Mark.
func (vf *verifier) mark(marker string) error {
	r, err := vf.hashRounds.add(marker)
	if r != nil {
		go vf.takePart(r) // ends when the round is canceled, at the latest
	}
	return err
}

// hash implements Service.Hash.
func (vf *verifier) hash(ctx context.Context, marker string) (HashReport, error) {
	r := vf.hashRounds.find(marker)
	if r == nil {
		return HashReport{Problem: errUnknownRound.Error()}, nil
	}
	select {
	case <-r.hashed:
		return r.report, nil
	case <-ctx.Done():
		return HashReport{}, context.Cause(ctx)
	case <-vf.ctx.Done():
		return HashReport{}, ErrClosed
	}
}

// takePart hashes this node's state for round r, and compares the result with the voters' hashes.
func (vf *verifier) takePart(r *hashRound) {
	defer vf.hashRounds.end(r)
	capture, err := r.awaitCapture()
	if err != nil {
		r.publish(HashReport{Problem: problemText(err)})
		return
	}

	began := time.Now()
	hash, err := vf.hashCapture(r.ctx, capture)
	if err == nil {
		r.publish(HashReport{Hash: hash, Version: vf.cfg.Version})
	} else {
		r.publish(HashReport{Problem: problemText(err)})
	}

	switch {
	case errors.Is(err, store.ErrCorrupt):
		vf.judgeIndex(fmt.Errorf("at revision %d, %w", hash.Revision, err), vf.pollVoters(r))
	case err == nil && vf.judgeHash(hash, vf.pollVoters(r)):
		vf.hashRounds.schedule(began.Add(vf.cfg.VerifyInterval))
		return
	}
	vf.hashRounds.schedule(time.Now().Add(vf.cfg.VerifyInterval / hashRetries))
}

// hashCapture verifies the indexes of a captured state and hashes it. It is throttled to leave CPU time for
// other work.
func (vf *verifier) hashCapture(ctx context.Context, c *store.Capture) (StateHash, error) {
	select {
	case vf.hashRounds.hashing <- struct{}{}:
		defer func() { <-vf.hashRounds.hashing }()
	case <-ctx.Done():
		return StateHash{}, context.Cause(ctx)
	}
	c.Pause = new(throttle.Throttle).Pause
	sum, err := c.VerifiedHash(ctx)
	return StateHash{Revision: c.Revision(), Sum: sum}, err
}

// verifyRegularly verifies the node's files once per Config.VerifyInterval, and starts a hash round whenever
// one is due. It runs until the node stops.
//
// Any member may start a round, so verification does not depend on a stable and healthy leader. When one
// member starts a round, the others postpone their own.
func (vf *verifier) verifyRegularly() {
	ctx := vf.ctx
	filesReadAt := time.Now()
	for wait.Sleep(ctx, 1+rand.N(1+vf.cfg.VerifyInterval/hashPolls)) {
		if time.Since(filesReadAt) >= vf.cfg.VerifyInterval {
			vf.disk.Verify(ctx)
			filesReadAt = time.Now()
		}
		if !vf.Ready() || !vf.hashRounds.isDue() {
			continue
		}
		vf.hashRounds.schedule(time.Now().Add(vf.cfg.VerifyInterval / hashRetries))
		if _, _, err := vf.startRound(ctx, vf.transport.Members()); err != nil && !vf.isStopping() {
			vf.log.Warn("failed to compare the state with the other members", "err", err)
		}
	}
}

// startRound makes the members hash their state at a common revision. It returns the round's marker, and one
// error per member. The error is nil if the member takes part.
func (vf *verifier) startRound(ctx context.Context, members []raft.Server) (marker string, absent []error, err error) {
	marker = uuid.NewString()
	absent = make([]error, len(members))
	vf.forEachMember(members, func(i int, p Peer) {
		if p == nil {
			absent[i] = vf.mark(marker)
			return
		}
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		absent[i] = p.Mark(ctx, marker)
	})

	if !vf.hasPeers() {
		// A node without peers needs no common revision, so it captures its state right away.
		vf.hashRounds.capture(marker, vf.store)
		return marker, absent, nil
	}
	if err := vf.writeSystemRecord(ctx, markKey, marker); err != nil {
		return "", nil, fmt.Errorf("mark a revision: %w", err)
	}
	return marker, absent, nil
}

// collectHashes runs a round, and returns the report of each member.
func (vf *verifier) collectHashes(ctx context.Context, members []raft.Server) ([]HashReport, error) {
	marker, absent, err := vf.startRound(ctx, members)
	if err != nil {
		return nil, err
	}
	reports := slices.Repeat([]HashReport{{Problem: errNoPeers.Error()}}, len(members))
	vf.forEachMember(members, func(i int, p Peer) {
		err := absent[i]
		if err == nil {
			reports[i], err = vf.fetchHash(ctx, p, marker)
		}
		if err != nil {
			reports[i] = HashReport{Problem: problemText(err)}
		}
	})
	return reports, context.Cause(ctx)
}

// fetchHash returns the hash of the member p, or of this node if p is nil.
func (vf *verifier) fetchHash(ctx context.Context, p Peer, marker string) (HashReport, error) {
	if p == nil {
		return vf.hash(ctx, marker)
	}
	return p.Hash(ctx, marker)
}

// writeSystemRecord writes a record of systemTenant. It works on any member.
func (vf *verifier) writeSystemRecord(ctx context.Context, key, value string) error {
	ctx, cancel := context.WithTimeout(ctx, hashMarkerTimeout)
	defer cancel()
	if err := vf.proposer.ensureSystemTenant(ctx); err != nil {
		return err
	}
	out, err := vf.proposer.propose(ctx, store.Command{
		Kind:    store.KindWrite,
		Tenant:  systemTenant,
		Actor:   actor,
		Records: []store.RecordUpdate{{Key: key, Value: []byte(value)}},
	})
	if err != nil {
		return err
	}
	return out.Err()
}
