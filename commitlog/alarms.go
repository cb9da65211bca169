package commitlog

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Alarms holds the active alarms of a node, at most one for each cause. It is safe for concurrent use.
type Alarms struct {
	log *slog.Logger

	mu sync.Mutex
	// details holds the text of each active alarm. Guarded by mu.
	details map[Cause]string
	// raised counts how often each alarm has become active. Guarded by mu.
	raised map[Cause]uint64
}

// NewAlarms returns a set without alarms, which logs their beginning and their end.
func NewAlarms(log *slog.Logger) *Alarms {
	return &Alarms{log: log, details: map[Cause]string{}, raised: map[Cause]uint64{}}
}

// Raise activates the alarm with the given cause, or replaces its text. It logs the alarm unless
// it was already active, so callers may repeat the call while the cause lasts.
func (a *Alarms) Raise(cause Cause, detail string) {
	a.mu.Lock()
	_, wasActive := a.details[cause]
	a.details[cause] = strings.ToValidUTF8(detail, "?")
	if !wasActive {
		a.raised[cause]++
	}
	a.mu.Unlock()
	switch {
	case wasActive:
	case cause.Kind().Severity == Warning:
		a.log.Warn("an alarm is active", "cause", cause, "detail", detail)
	default:
		a.log.Error("an alarm is active", "cause", cause, "detail", detail)
	}
}

// Clear ends the alarm with the given cause, if it is active.
func (a *Alarms) Clear(cause Cause) {
	a.mu.Lock()
	_, wasActive := a.details[cause]
	delete(a.details, cause)
	a.mu.Unlock()
	if wasActive {
		a.log.Info("an alarm has ended", "cause", cause)
	}
}

// Set works like Raise if isActive is set, and otherwise like Clear.
func (a *Alarms) Set(cause Cause, isActive bool, detail string) {
	if isActive {
		a.Raise(cause, detail)
	} else {
		a.Clear(cause)
	}
}

// UpdateClock raises AlarmClockWrong with the text problem, or clears it if problem is empty.
func (a *Alarms) UpdateClock(problem string) { a.Set(AlarmClockWrong, problem != "", problem) }

// Active returns the active alarms, ordered by cause.
func (a *Alarms) Active() []Alarm {
	a.mu.Lock()
	defer a.mu.Unlock()
	var list []Alarm
	for _, cause := range slices.Sorted(maps.Keys(a.details)) {
		list = append(list, Alarm{Cause: cause, Detail: a.details[cause]})
	}
	return list
}

// TimesRaised returns how often each alarm has become active since the node started.
func (a *Alarms) TimesRaised() map[Cause]uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.raised)
}
