package decisionlog

import (
	"math"
	"time"
	"unique"
)

// An Owner is the party whose share of the log a line uses. It is a tenant, a caller, or a caller of a
// tenant. The zero Owner stands for lines whose owner is unknown.
type Owner struct{ Tenant, Caller string }

// An ownerID is an interned Owner. It does not keep the memory of a request alive.
type ownerID = unique.Handle[Owner]

var unknownOwner = unique.Make(Owner{})

// A run is a series of adjacent lines in the buffer that have the same owner.
type run struct {
	owner ownerID
	bytes int
}

// shareOf returns how much of some space a single owner may use.
func shareOf(space int64) int64 { return space / 4 * 3 }

// A tally holds a sum for each owner.
type tally map[ownerID]int64

// maxOwners limits the owners in a tally.
const maxOwners = 10_000

// add adds n to the sum of owner. If the tally is full, new owners count as unknownOwner.
func (t tally) add(owner ownerID, n int64) { t[t.keyOf(owner)] += n }

func (t tally) keyOf(owner ownerID) ownerID {
	if len(t) >= maxOwners && t[owner] == 0 {
		return unknownOwner
	}
	return owner
}

// minKeep is how long after a rotation no single owner can cause the next one, if that would delete the
// lines of other owners. It is long enough for a log collector to read them. It must stay short, because it
// also limits the rate of an honest owner, whose dropped lines are lost even to a collector.
const minKeep = time.Minute

// fileShares keeps one owner from rotating the lines of the others out of the files. It knows only the lines
// that this process has written. It is not safe for concurrent use.
type fileShares struct {
	// limit is the maximum size of one file, in bytes.
	limit int64
	// current and previous hold the bytes of each owner in the current file and in its predecessor.
	current, previous tally
	rotatedAt         time.Time
}

// neverRotated is the limit of a destination that is not a regular file.
const neverRotated = math.MaxInt64

func newFileShares(limit int64) *fileShares {
	return &fileShares{limit: limit, current: tally{}, previous: tally{}}
}

// rotate notes that the current file has replaced its predecessor.
func (s *fileShares) rotate() {
	s.previous = s.current
	s.current = tally{}
	s.rotatedAt = time.Now()
}

// admit reports whether owner may add n bytes to the current file, and counts them if so.
func (s *fileShares) admit(owner ownerID, n int) bool {
	isAboveShare := s.current[s.current.keyOf(owner)]+int64(n) > shareOf(s.limit)
	if isAboveShare && s.previousHasOthers(owner) && time.Since(s.rotatedAt) < minKeep {
		return false
	}
	s.current.add(owner, int64(n))
	return true
}

func (s *fileShares) previousHasOthers(owner ownerID) bool {
	return len(s.previous) > 1 || len(s.previous) == 1 && s.previous[owner] == 0
}

// step returns how many bytes should be admitted and written at a time. Bytes that were admitted just before
// a rotation may end up in the new file without counting there, so a step is a small part of a file.
func (s *fileShares) step() int { return int(min(s.limit/16, bufferBytes)) }
