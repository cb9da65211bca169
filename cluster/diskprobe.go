package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/raft"
)

// DiskReport describes the disk of a member to the other members.
type DiskReport struct {
	// Member is the zero value if the member may not vote.
	Member TermReport
	// LastIndex is the last index in the member's log.
	LastIndex uint64
	// Latency is how long a synced write takes on the member.
	Latency time.Duration
	// IsLow says that the member has less free space than its reserve.
	IsLow bool
	// Room is how many bytes of entries or snapshots the member accepts. It is negative if it accepts none.
	Room int64
}

// Disk reports on this node's disk. If probe is true, it first makes a synced write, so that the
// latency is current. It then takes as long as the disk does, and fails if the write fails.
func (s *Service) Disk(ctx context.Context, probe bool) (DiskReport, error) {
	n := s.node
	var took time.Duration
	if probe {
		began := time.Now()
		if err := n.requestProbe(ctx); err != nil {
			return DiskReport{}, fmt.Errorf("probe the disk: %w", err)
		}
		took = time.Since(began)
	}
	room, err := n.diskRoom()
	if err != nil {
		return DiskReport{}, err
	}
	return DiskReport{
		Member: n.termReport(), LastIndex: n.raft.LastIndex(), Latency: max(took, n.diskTimes().latency()), IsLow: n.isDiskLow(), Room: room,
	}, nil
}

// requestProbe makes probeDisk run a probe that begins after the call, and waits for its result.
func (n *Node) requestProbe(ctx context.Context) error {
	results := make(chan error, 1)
	requests := n.diskSpeed.probes
	for {
		select {
		case requests <- results:
			requests = nil
		case err := <-results:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-n.stop:
			return ErrClosed
		}
	}
}

// idleProbeTimeouts is how many heartbeat timeouts a healthy disk may be idle before it is probed.
const idleProbeTimeouts = 5

// probeDisk runs until the node stops. It probes the disk for other members, and whenever the node
// has not written for a while, so that an idle node also notices when its disk becomes slow or recovers.
func (n *Node) probeDisk() {
	tick := time.NewTicker(n.cfg.HeartbeatTimeout)
	defer tick.Stop()
	for {
		select {
		case results := <-n.diskSpeed.probes:
			results <- n.probe()
		case <-tick.C:
			if !n.isProbeDue() {
				continue
			}
			if err := n.probe(); err != nil {
				// The node fails only if it cannot write its log.
				n.log.Debug("probe the disk", "err", err)
			}
		case <-n.stop:
			return
		}
	}
}

// isProbeDue reports whether the last measurement of the disk is too old. After slow writes, that is the case sooner.
func (n *Node) isProbeDue() bool {
	t := n.diskSpeed.meter.read()
	maxIdle := idleProbeTimeouts * n.cfg.HeartbeatTimeout
	if max(t.last, t.typical) >= n.cfg.slowWrite() {
		maxIdle = n.cfg.HeartbeatTimeout / 2
	}
	return !t.isWriting && t.idle >= maxIdle
}

// probe makes and measures one synced write.
func (n *Node) probe() error {
	began := n.diskSpeed.meter.begin()
	defer n.diskSpeed.meter.end(began)
	delayDisk()
	return n.disk.probe()
}

// probeFile is the file that a node writes to measure its disk.
const probeFile = "probe"

// probe writes and syncs a file twice, as bbolt does for one transaction. The file holds no data.
func (d *dataDir) probe() error {
	f, err := os.OpenFile(d.file(probeFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	for range 2 {
		_, writeErr := f.WriteAt([]byte("pemba writes this file to measure the disk.\n"), 0)
		err = errors.Join(err, writeErr, f.Sync())
	}
	return errors.Join(err, f.Close())
}

// voterDisk is the answer of a voter to Peer.Disk.
type voterDisk struct {
	DiskReport
	voter raft.Server
	// isValid says that the voter itself has answered, and that it may vote.
	isValid bool
}

// askVoterDisks asks all other voters about their disks. It returns a channel that receives one
// answer for each of them, at the latest when ctx ends, and the number of these voters.
func (n *Node) askVoterDisks(ctx context.Context, probe bool) (answers <-chan voterDisk, count int) {
	members := n.members()
	results := make(chan voterDisk, len(members))
	for _, m := range members {
		if m.Suffrage != raft.Voter || string(m.ID) == n.cfg.NodeID || !n.hasPeers() {
			continue
		}
		count++
		n.loops.Go(func() {
			r, err := n.peer(m).Disk(ctx, probe)
			isValid := err == nil && r.Member.NodeID == string(m.ID)
			results <- voterDisk{DiskReport: r, voter: m, isValid: isValid}
		})
	}
	return results, count
}
