package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/store"
)

// newClock returns a clock that reads the given time sources; see Config.Now and Config.Mono.
func newClock(now, mono func() int64) *clock.Clock {
	switch {
	case now == nil:
		return clock.New(clock.System)
	case mono == nil:
		return clock.NewManual(now)
	}
	return clock.New(func() (int64, int64) { return now(), mono() })
}

// Clock returns the node's clock.
func (c *core) Clock() *clock.Clock { return c.clock }

// Now returns the node's time, even if its clock is wrong. Authorization decisions must use Clock.Verified
// instead.
func (c *core) Now() time.Time { return c.clock.Now() }

// agreedTime returns a time that a majority of the voters' clocks have reached. A single fast clock therefore
// cannot advance it. The leader uses this time to stamp commands and for other irreversible actions. If too
// few voters have reported their clocks, agreedTime returns clock.ErrWrong.
func (c *core) agreedTime(ctx context.Context) (clock.Reading, error) {
	if !c.hasPeers() {
		return c.clock.Verified(ctx)
	}
	now, err := c.clock.Agreed(ctx)
	// A time reset may have been applied since the clocks were last compared.
	if applied := c.store.Watermark(); applied.Replaces(now.Watermark) {
		now.Watermark = applied
	}
	return now, err
}

// setTime stamps c with the agreed time and sets p.hasTime. Only the leader stamps commands.
//
// If the local clock may be wrong, setTime rejects commands from this node's own clients. It still accepts
// commands forwarded by other members.
func (pr *proposer) setTime(ctx context.Context, c *store.Command, p *proposal) error {
	if !p.localOnly {
		if _, err := pr.clock.Verified(ctx); err != nil {
			return err
		}
	}
	if !pr.IsLeader() {
		return nil
	}

	now, err := pr.agreedTime(ctx)
	if err != nil {
		// This leader cannot reach a majority and will soon be replaced. Let the caller retry with the next
		// leader.
		return fmt.Errorf("%w: %s", ErrNotLeader, err.Error())
	}

	// A new cluster whose clocks disagree has no watermark until clock.CatchUpDelay has passed.
	if c.Kind == store.KindInit && pr.clock.Problem() == "" {
		now.Watermark = store.Watermark{Time: now.Wall}
	}
	c.SetTime(now.Time(), now.Watermark)
	p.hasTime = true
	return nil
}

// watchClock runs until the node stops. It compares the node's clock with the voters' clocks, and saves the watermark.
func (h *health) watchClock() {
	ctx := h.ctx
	// A starting node waits for a majority before it trusts its clock. Waiting costs nothing, because the
	// node cannot serve requests without a majority anyway.
	needsMajority := h.hasPeers()
	savedAt := time.Now()

	h.clock.Watch(ctx, func() {
		if !h.compareClocks(ctx, needsMajority) {
			return
		}
		needsMajority = false

		h.alarms.UpdateClock(h.clock.Problem())
		if h.clock.IsOutvoted() {
			h.leadership.restrict(commitlog.AlarmClockSkew)
		} else {
			h.leadership.lift(commitlog.AlarmClockSkew)
		}

		h.saveClockVerdict()
		if time.Since(savedAt) >= clock.SaveInterval {
			h.saveWatermark()
			savedAt = time.Now()
		}
	})

	h.saveWatermark()
}

// compareClocks compares the local clock with the voters' clocks once, and reports whether the comparison
// reached a verdict. If needsMajority is true, it reaches a verdict only if a majority of the voters
// responds.
func (h *health) compareClocks(ctx context.Context, needsMajority bool) bool {
	requestCtx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	voters := h.transport.Voters()
	comparison := h.clock.Compare()
	h.forEachMember(voters, func(i int, p Peer) {
		if string(voters[i].ID) == h.cfg.NodeID {
			comparison.Add(h.clock.Read())
		} else if s := h.statusOf(requestCtx, voters[i], p); s.Problem == "" {
			comparison.Add(s.Clock)
		}
	})
	if ctx.Err() != nil || (needsMajority && !comparison.HasMajority(len(voters))) {
		return false
	}
	return comparison.End(len(voters))
}

// saveClockVerdict records on disk whether a majority contradicts the local clock. After a restart, too few
// voters may be running to detect the wrong clock again. saveClockVerdict does nothing if the disk is hung or
// full.
func (h *health) saveClockVerdict() {
	isOutvoted := h.clock.IsOutvoted()
	if isOutvoted == h.disk.Identity.Get().IsClockOutvoted || h.isDiskHanging() || h.disk.RequireSpace(0, disk.HalfReserve) != nil {
		return
	}
	// Ignore the error: Change stops the node if it cannot write the file.
	_ = h.disk.Identity.Change(func(id *disk.Identity) error {
		id.IsClockOutvoted = isOutvoted
		return nil
	})
}

// saveWatermark writes the watermark to the disk, unless the disk hangs.
func (h *health) saveWatermark() {
	if h.isDiskHanging() {
		return
	}
	if err := h.disk.SaveWatermark(h.clock.Read().Watermark); err != nil {
		// A disk that cannot be written raises its own alarms, so a debug message is enough.
		h.log.Debug("failed to save the watermark", "err", err)
	}
}
