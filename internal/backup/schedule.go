package backup

import (
	"encoding/json"
	"time"
)

// Outcome of a scheduled backup.
type Outcome string

// Outcomes.
const (
	Running   Outcome = "running"
	Succeeded Outcome = "succeeded"
	Failed    Outcome = "failed"
)

// A State is what all nodes of a cluster know about its scheduled backups. Times are the cluster's.
type State struct {
	Due     time.Time `json:"due,omitzero"` // when the newest backup was due
	Node    string    `json:"node,omitempty"`
	Outcome Outcome   `json:"outcome,omitempty"` // "" = there was none yet
	Ended   time.Time `json:"ended,omitzero"`
	Error   string    `json:"error,omitempty"` // of the last backup that has ended; "" = it succeeded

	// Of the newest archive that was verified:

	Archive string    `json:"archive,omitempty"` // location, as the node sees it
	Time    time.Time `json:"time,omitzero"`     // of its data
	Size    int64     `json:"size,omitempty"`    // bytes
}

// ParseState decodes a state. nil is the zero value, and so is a state that cannot be decoded: then
// a backup is due.
func ParseState(text []byte) State {
	var s State
	if json.Unmarshal(text, &s) != nil {
		return State{}
	}
	return s
}

// Append encodes s.
func (s *State) Append() []byte {
	text, err := json.Marshal(s)
	if err != nil {
		panic(err) // cannot happen with strings, numbers and the cluster's time
	}
	return text
}

// Begin notes that a node begins the backup that was due at a time.
func (s *State) Begin(due time.Time, node string) { s.Due, s.Node, s.Outcome = due, node, Running }

// IsFailing reports whether the last backup that has ended failed. It stays true while the backup is
// repeated, which can take minutes: otherwise, alerts would end each time.
func (s *State) IsFailing() bool { return s.Error != "" }

const (
	retryAfter = 5 * time.Minute // pause after a failed backup
	maxRunning = time.Hour       // a backup may take this long, or two periods, before another node makes it
)

// IsDue reports whether a backup should begin now, if there is one for each period. Periods are
// counted from midnight UTC if a day is a multiple of them. answers reports whether a node may be
// working on a backup.
func (s *State) IsDue(now time.Time, every time.Duration, answers func(node string) bool) bool {
	switch {
	case s.Outcome == Running:
		return now.Sub(s.Due) > max(2*every, maxRunning) || !answers(s.Node)
	case s.Due.Before(now.Truncate(every)):
		return true
	}
	return s.Outcome == Failed && now.Sub(s.Ended) >= min(retryAfter, every)
}
