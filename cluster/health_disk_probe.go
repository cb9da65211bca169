package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// A DiskReport tells other members about the state of a member's disk.
type DiskReport struct {
	// Member holds the member's ID and term. It is the zero value if the member may not vote.
	Member TermReport
	// LastIndex is the last index in the member's log.
	LastIndex uint64
	// Latency is how long a synced write takes on the member.
	Latency time.Duration
	// IsLow is true if the member has less free space than Config.MinFreeDisk.
	IsLow bool
	// Available is the disk space left for log entries and snapshots, in bytes. It is negative if the member
	// has no space for them.
	Available int64
}

// reportDisk implements Service.Disk.
func (h *health) reportDisk(ctx context.Context, probe bool) (DiskReport, error) {
	var took time.Duration
	if probe {
		began := time.Now()
		if err := h.probe(ctx); err != nil {
			return DiskReport{}, fmt.Errorf("probe the disk: %w", err)
		}
		took = time.Since(began)
	}

	available, err := h.disk.Available(disk.HalfReserve)
	if err != nil {
		return DiskReport{}, err
	}
	return DiskReport{
		Member:    h.termReport(),
		LastIndex: h.raft.LastIndex(),
		Latency:   max(took, h.disk.Times().Latency()),
		IsLow:     h.isDiskLow(),
		Available: available,
	}, nil
}

// idleProbeTimeouts is how many heartbeat timeouts a healthy disk may be idle before it is probed.
const idleProbeTimeouts = 5

// isProbeDue reports whether the disk has been idle long enough to need a new latency measurement. The
// interval is shorter after slow writes.
func (h *health) isProbeDue() bool {
	t := h.disk.Times()
	maxIdle := idleProbeTimeouts * h.cfg.HeartbeatTimeout
	if max(t.Last, t.Typical) >= h.cfg.slowWrite() {
		maxIdle = h.cfg.HeartbeatTimeout / 2
	}
	return !t.IsWriting && t.Idle >= maxIdle
}

// startProbe probes the disk in the background, unless a probe is running. Close waits for it.
func (h *health) startProbe() {
	select {
	case h.probing <- struct{}{}:
		h.loops.Go(func() {
			// Ignore the error. Probe is called only to measure latency, and a failed probe must not stop the
			// node.
			_ = h.disk.Probe()
			<-h.probing
		})
	default:
	}
}

// probe starts a new synced write and waits until it completes or ctx is done.
func (h *health) probe(ctx context.Context) error {
	select {
	case h.probing <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	result := make(chan error, 1)
	go func() { // ends when the disk responds
		result <- h.disk.Probe()
		<-h.probing
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// voterDisk is a voter's response to Peer.Disk.
type voterDisk struct {
	DiskReport
	voter raft.Server
	// isValid is true if the response came from the expected voter, and that voter may vote.
	isValid bool
}

// pollVoterDisks requests a DiskReport from every other voter. It returns a channel for the responses, and
// the number of requests. The channel receives one value per request, at the latest when ctx is done.
func (h *health) pollVoterDisks(ctx context.Context, probe bool) (reports <-chan voterDisk, count int) {
	members := h.transport.Members()
	results := make(chan voterDisk, len(members))
	for _, m := range members {
		if m.Suffrage != raft.Voter || string(m.ID) == h.cfg.NodeID || !h.hasPeers() {
			continue
		}
		count++
		h.loops.Go(func() {
			r, err := h.peer(m).Disk(ctx, probe)
			isValid := err == nil && r.Member.NodeID == string(m.ID)
			results <- voterDisk{DiskReport: r, voter: m, isValid: isValid}
		})
	}
	return results, count
}

// fetchAvailableSpace asks the given follower how many bytes of disk space it has left for log entries and snapshots.
func (h *health) fetchAvailableSpace(server raft.Server) (int64, error) {
	if !h.hasPeers() {
		return 0, errNoPeers
	}
	ctx, cancel := context.WithTimeout(h.ctx, h.cfg.HeartbeatTimeout)
	defer cancel()
	r, err := h.peer(server).Disk(ctx, false)
	return r.Available, err
}

// readVoterDisks returns the disk reports of the other voters. It omits voters that respond too late or may
// not vote.
func (h *health) readVoterDisks() []voterDisk {
	ctx, cancel := context.WithTimeout(h.ctx, diskInterval)
	defer cancel()
	reports, count := h.pollVoterDisks(ctx, false)
	var valid []voterDisk
	for range count {
		if a := <-reports; a.isValid {
			valid = append(valid, a)
		}
	}
	return valid
}
