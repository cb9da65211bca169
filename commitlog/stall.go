package commitlog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

// A StallDetector measures time by counting ticks. Unlike a clock, the count is barely affected by a clock
// jump or a process suspension.
const (
	stallTick = time.Second
	// stallTicks is how many ticks a write may wait without any commit before the alarm is raised.
	stallTicks = 10
	// probeTicks is the delay before each probe, in ticks.
	probeTicks = 3
	// never is a tick count that is never reached.
	never = math.MaxInt64
)

// maxStalledTenants limits the number of per-tenant stall alarms. If more tenants are stalled, they share one
// alarm.
const maxStalledTenants = 5

// A StallDetector raises AlarmWritesStalled when writes to a log stop committing. A log is stalled if a write
// has waited for ten seconds, and no other write from this node has committed in that time.
//
// A write that has failed or timed out still counts as waiting. The detector then probes the log, so that the
// alarm can clear even if there are no more writes.
//
// Logs are identified by tenant name, or by "" if all tenants share one log. The zero value is ready to use.
// A StallDetector is safe for concurrent use.
type StallDetector struct {
	// mu guards the fields below, and the fields of each logProgress.
	mu sync.Mutex
	// now is the number of ticks so far.
	now int64
	// logs has an entry for each log with an unfinished write, a failed write or a running probe.
	logs map[string]*logProgress
}

// logProgress describes the recent writes to one log. All times are ticks.
type logProgress struct {
	// unfinished counts the pending writes, keyed by start time.
	unfinished  map[int64]int
	committedAt int64
	// failedSince is the start time of the oldest write that has failed since the last commit. If none has
	// failed, it is math.MaxInt64.
	failedSince int64
	// nextProbe is the earliest time for a probe.
	nextProbe int64
	isProbing bool
}

// A TrackedWrite is a write that a StallDetector waits for. The zero value tracks nothing.
type TrackedWrite struct {
	detector *StallDetector
	log      *logProgress
	began    int64
}

// Begin records that a write is waiting for a log. The caller must call End on the result exactly once.
func (d *StallDetector) Begin(log string) TrackedWrite {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.logs[log]
	if l == nil {
		if d.logs == nil {
			d.logs = map[string]*logProgress{}
		}
		l = &logProgress{unfinished: map[int64]int{}, failedSince: never}
		d.logs[log] = l
	}
	l.unfinished[d.now]++
	return TrackedWrite{d, l, d.now}
}

// End records the result of the write. A write that has committed has a nil error, even if the store rejected
// it.
func (w TrackedWrite) End(err error) {
	d := w.detector
	l := w.log
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	l.unfinished[w.began]--
	if err == nil {
		l.committedAt = d.now
		l.failedSince = never
	} else if !isRejection(err) {
		l.failedSince = min(l.failedSince, w.began)
	}
	if errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrNotLeader) {
		// Postpone the probe while clients are still retrying. A probe could delay their writes, or could
		// succeed and hide that their writes keep failing.
		l.nextProbe = d.now + probeTicks
	}
}

var rejections = []error{ErrOverloaded, ErrTooLarge, ErrDiskFull, ErrStoreFull, ErrLevel, ErrCorrupt, store.ErrInvalidCommand, clock.ErrWrong}

// isRejection reports whether err is a deliberate rejection. Such an error does not indicate a stall.
func isRejection(err error) bool {
	if _, ok := errors.AsType[*store.OutcomeError](err); ok {
		return true
	}
	return !errors.Is(err, ErrUnknownOutcome) && slices.ContainsFunc(rejections, func(r error) bool { return errors.Is(err, r) })
}

// ProbeCommand returns a command that changes no data, and leaves no audit record. It is small on purpose: on a link
// that drops large packets, a large probe would itself block the log.
func ProbeCommand(actor string) store.Command {
	return store.Command{Kind: store.KindHorizon, Actor: actor}
}

// Run updates the alarm until ctx is done.
//
// The probe function must propose a ProbeCommand to the named log, and must not block indefinitely. Probes of
// different logs run concurrently, and Run waits for them before it returns.
func (d *StallDetector) Run(ctx context.Context, alarms *Alarms, probe func(log string) error) {
	var probes sync.WaitGroup
	defer probes.Wait()
	for wait.Sleep(ctx, stallTick) {
		stalled, due := d.tick()
		reportStalls(alarms, stalled)
		for _, log := range due {
			probes.Go(func() { d.endProbe(log, probe(log)) })
		}
	}
}

// tick advances the time by one tick. It returns the stalled logs, and the logs that are due for a probe.
func (d *StallDetector) tick() (stalled, due []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.now++
	for name, l := range d.logs {
		oldest := l.oldestUnfinished()
		waitingSince := max(min(oldest, l.failedSince), l.committedAt)
		if d.now-waitingSince > stallTicks {
			stalled = append(stalled, name)
		}
		// Skip the probe if a write has been pending for a while. That write already tests the log.
		needsProbe := d.now-l.failedSince > probeTicks && d.now-oldest <= probeTicks
		switch {
		case l.isProbing:
		case waitingSince == never:
			delete(d.logs, name)
		case needsProbe && d.now >= l.nextProbe:
			l.isProbing = true
			due = append(due, name)
		}
	}
	return stalled, due
}

// oldestUnfinished returns the start time of the oldest pending write, or math.MaxInt64 if there is none. It
// also removes zero counts from l.unfinished.
func (l *logProgress) oldestUnfinished() int64 {
	oldest := int64(never)
	for began, count := range l.unfinished {
		if count == 0 {
			delete(l.unfinished, began)
		} else {
			oldest = min(oldest, began)
		}
	}
	return oldest
}

// endProbe records the result of a probe. A deliberately rejected probe ends the stall, too, because a
// different alarm reports the reason for the rejection.
func (d *StallDetector) endProbe(log string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.logs[log]
	l.isProbing = false
	l.nextProbe = d.now + probeTicks
	if err == nil || isRejection(err) {
		l.failedSince = never
	}
}

// reportStalls raises the alarm for the given logs, or clears it if there are none.
func reportStalls(alarms *Alarms, logs []string) {
	const symptom = "Writes through this node, including revocations, have not committed for more than ten seconds. "
	const databaseAdvice = "Check the database's locks, disk and standby, and the network path to it."
	switch {
	case len(logs) == 0:
		alarms.Clear(AlarmWritesStalled)
	case logs[0] == "":
		alarms.Raise(AlarmWritesStalled, symptom+"Check the voters' disks and the network between the nodes, including its MTU.")
	case len(logs) > maxStalledTenants:
		alarms.Raise(AlarmWritesStalled, fmt.Sprintf("%sThis affects %d tenants. %s", symptom, len(logs), databaseAdvice))
	default:
		alarms.Raise(AlarmWritesStalled, symptom+databaseAdvice, logs...)
	}
}
