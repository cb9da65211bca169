package cluster

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/cluster/member"
)

// alarms holds the active alarms of a node, at most one for each cause. It is safe for concurrent use.
type alarms struct {
	log *slog.Logger

	mu sync.Mutex
	// details holds the text of each active alarm. Guarded by mu.
	details map[member.AlarmCause]string
	// raised counts how often each alarm has become active. Guarded by mu.
	raised map[member.AlarmCause]uint64
}

func newAlarms(log *slog.Logger) *alarms {
	return &alarms{log: log, details: map[member.AlarmCause]string{}, raised: map[member.AlarmCause]uint64{}}
}

// raise activates the alarm with the given cause, or replaces its text. It logs the alarm unless
// it was already active, so callers may repeat the call while the cause lasts.
func (a *alarms) raise(cause member.AlarmCause, detail string) {
	a.mu.Lock()
	_, wasActive := a.details[cause]
	a.details[cause] = strings.ToValidUTF8(detail, "?")
	if !wasActive {
		a.raised[cause]++
	}
	a.mu.Unlock()
	if !wasActive {
		a.log.Error("an alarm is active", "cause", cause, "detail", detail)
	}
}

// clear ends the alarm with the given cause, if it is active.
func (a *alarms) clear(cause member.AlarmCause) {
	a.mu.Lock()
	_, wasActive := a.details[cause]
	delete(a.details, cause)
	a.mu.Unlock()
	if wasActive {
		a.log.Info("an alarm has ended", "cause", cause)
	}
}

// active returns the active alarms, ordered by cause.
func (a *alarms) active() []member.Alarm {
	a.mu.Lock()
	defer a.mu.Unlock()
	var list []member.Alarm
	for _, cause := range slices.Sorted(maps.Keys(a.details)) {
		list = append(list, member.Alarm{Cause: cause, Detail: a.details[cause]})
	}
	return list
}

// timesRaised returns how often each alarm has become active since the node started.
func (a *alarms) timesRaised() map[member.AlarmCause]uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.raised)
}
