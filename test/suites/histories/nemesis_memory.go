//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
)

// After a bit flips in its memory, a node returns wrong results until the nodes next compare their state
// hashes. The nemesis therefore corrupts a separate tenant that the clients do not use. It flips a bit in a
// ban and triggers a hash comparison. It injects no other process or disk fault until all nodes agree on the
// ban again.

const (
	flippedTenant = "flipped"
	flippedSchema = `use expiration
definition user {}
definition doc {
	relation banned: user with expiration
}`
	// flipDelay is how long to wait for a node to notice the control file that makes it flip a bit.
	flipDelay = 300 * time.Millisecond
	// healTimeout is how long the nodes may still disagree after all other faults have ended.
	healTimeout = 20 * time.Second
)

// canOutvote reports whether s supports memory corruption faults. They need fault hooks, and enough nodes to
// outvote the corrupt one.
func canOutvote(s setup) bool { return hasFaultHooks(s) && s.nodes >= 3 }

func (nem *nemesis) flipData(ctx context.Context, n *node) error { return nem.flipBit(ctx, n, "data") }
func (nem *nemesis) flipIndex(ctx context.Context, n *node) error {
	return nem.flipBit(ctx, n, "index")
}

// flipBit writes a tuple that bans a user, flips a bit in n's in-memory copy of it, and waits until all nodes
// agree again. kind is "data" to corrupt the tuple itself, or "index" to corrupt an index.
func (nem *nemesis) flipBit(ctx context.Context, n *node, kind string) error {
	c := nem.cluster
	doc := fmt.Sprint(nem.rand.Uint64())
	err := retryUntil(ctx, func() error {
		if err := errors.Join(c.checkHealthy(ctx), c.writeBan(ctx, n, doc)); err != nil {
			return err
		}
		// Make sure that n has applied the ban by sending a check at "latest". Ask about a different
		// document, because a cached result for the banned one would hide the flipped bit.
		_, err := c.isBanned(ctx, n, "other")
		return err
	})
	if err != nil {
		// The run has ended.
		return nil
	}

	c.flips.Add(1)
	defer c.flips.Add(1)
	suspects := []*node{n}
	if kind == "data" {
		// A leader can spread corrupt data through its snapshots, even to a majority, so any node may exit.
		suspects = c.nodes
	}
	for _, s := range suspects {
		s.expectExit()
		defer s.expectNoExit()
	}
	if err := nem.enableFault(n, "flip", kind+" "+flippedTenant+" "+doc); err != nil {
		return err
	}

	healing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(healTimeout, cancel) })
	defer stop()
	wait.Sleep(healing, flipDelay)
	if err := nem.disableFault(n, "flip"); err != nil {
		return err
	}

	var disagreement error
	for healing.Err() == nil {
		err := c.checkAgreement(healing, doc)
		// A node may exit a moment after it has reported its hash.
		if !wait.Sleep(healing, exitDelay) {
			break
		}

		i := slices.IndexFunc(suspects, (*node).hasExited)
		if i >= 0 {
			if err := nem.restartOrReplace(suspects[i], kind); err != nil {
				return fmt.Errorf("flipped bit: %w", err)
			}
		} else if err == nil {
			return nil
		}
		disagreement = err
	}
	return fmt.Errorf("flipped bit: the cluster has not healed: %w", errors.Join(disagreement, healing.Err()))
}

// restartOrReplace brings back a node that has exited because of a flipped bit. If kind is "data", the node
// must be replaced. If only an index was corrupt, a restart must be enough.
func (nem *nemesis) restartOrReplace(n *node, kind string) error {
	if kind == "data" {
		return nem.replaceIfStopped(n)
	}
	if n.needsReplacement() {
		return fmt.Errorf("node %s asks to be replaced because of an index:\n%s", n.name(), n.tail(30))
	}
	return nem.restartIfExited(n)
}

// writeBan bans a user from doc in flippedTenant, and creates that tenant if necessary.
func (c *cluster) writeBan(ctx context.Context, n *node, doc string) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	conn := c.conns[n.index]
	_, err := pb.NewTenantServiceClient(conn).CreateTenant(ctx, &pb.CreateTenantRequest{Name: flippedTenant})
	if err != nil && reasonOf(err) != apierr.TenantAlreadyExists {
		return err
	}
	_, err = pb.NewSchemaServiceClient(conn).WriteSchema(ctx, &pb.WriteSchemaRequest{Tenant: flippedTenant, Schema: flippedSchema})
	if err != nil {
		return err
	}
	// Use a fixed expiry, so that a retry does not create a second version of the ban.
	ban := &pb.Tuple{
		Object:     &pb.Object{Type: "doc", Id: doc},
		Relation:   "banned",
		Subject:    &pb.Subject{Type: "user", Id: "eve"},
		ExpireTime: timestamppb.New(time.Date(2043, time.January, 1, 0, 0, 0, 0, time.UTC)),
	}
	_, err = pb.NewTupleServiceClient(conn).Write(ctx, &pb.WriteRequest{
		Tenant:  flippedTenant,
		Updates: []*pb.Update{{Operation: pb.Update_OPERATION_TOUCH, Tuple: ban}},
	})
	return err
}

// isBanned asks n whether the test user is banned from the given document.
func (c *cluster) isBanned(ctx context.Context, n *node, doc string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	reply, err := pb.NewPermissionServiceClient(c.conns[n.index]).Check(ctx, &pb.CheckRequest{
		Tenant:      flippedTenant,
		Object:      &pb.Object{Type: "doc", Id: doc},
		Permission:  "banned",
		Subject:     &pb.Subject{Type: "user", Id: "eve"},
		Consistency: consistency(latest, ""),
	})
	return reply.GetDecision() == pb.Decision_DECISION_ALLOWED, err
}

// checkAgreement makes the nodes compare their states. It returns an error unless all nodes have the same
// hash and agree on whether the user is banned from doc. They may agree on the wrong decision, because a
// corrupt leader can spread the corruption to a majority through its snapshots.
func (c *cluster) checkAgreement(ctx context.Context, doc string) error {
	nodes, err := c.hashes(ctx, c.nodes[0])
	if err != nil {
		return err
	}
	var results []bool
	for _, n := range c.nodes {
		isBanned, err := c.isBanned(ctx, n, doc)
		if err != nil {
			return err
		}
		results = append(results, isBanned)
	}
	if slices.Contains(results, !results[0]) {
		return fmt.Errorf("the nodes disagree about a ban: %v", results)
	}
	for _, s := range nodes {
		if s.GetHash() == "" || s.GetHash() != nodes[0].GetHash() {
			return fmt.Errorf("node %s has the hash %.16q, node %s has %.16q, and all see the ban: %v",
				s.GetId(), s.GetHash(), nodes[0].GetId(), nodes[0].GetHash(), results[0])
		}
	}
	return nil
}

// hashes asks n for the hashes of all nodes.
func (c *cluster) hashes(ctx context.Context, n *node) ([]*pb.NodeStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	reply, err := pb.NewClusterServiceClient(c.conns[n.index]).GetStatus(ctx, &pb.GetStatusRequest{IncludeNodes: true, CompareHashes: true})
	return reply.GetNodes(), err
}

// isCorrupt reports whether a node has found that its indexes contradict its data.
func isCorrupt(s *pb.NodeStatus) bool {
	return strings.Contains(s.GetHashErrorMessage(), store.ErrCorrupt.Error())
}

// requestHashes makes the nodes compare their states while other faults are active. It returns an error if
// the states differ when no bit has been flipped.
func (nem *nemesis) requestHashes(ctx context.Context, n *node) error {
	flips := nem.cluster.flips.Load()
	nodes, err := nem.cluster.hashes(ctx, n)
	if err != nil || flips%2 == 1 || flips != nem.cluster.flips.Load() {
		// The request may fail because of other faults.
		return nil
	}
	byRevision := map[uint64]*pb.NodeStatus{}
	for _, s := range nodes {
		if isCorrupt(s) {
			return fmt.Errorf("the state of %s contradicts itself: %s", s.GetId(), s.GetHashErrorMessage())
		}
		other := byRevision[s.GetHashRevision()]
		if other != nil && other.GetHash() != s.GetHash() {
			return fmt.Errorf("the state of %s differs from that of %s at revision %d", s.GetId(), other.GetId(), s.GetHashRevision())
		}
		byRevision[s.GetHashRevision()] = s
	}
	return nil
}
