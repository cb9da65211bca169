package bulk

import (
	"fmt"
	"hash/maphash"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// An updateKind holds the properties of an update that decide its step in the safe order.
type updateKind struct {
	objectType, relation string
	op                   Op
}

func kindOf(u Update) updateKind { return updateKind{u.Tuple.Object.Type, u.Tuple.Relation, u.Op} }

// String returns the relation as "type#relation".
func (k updateKind) String() string { return k.objectType + "#" + k.relation }

// A shape holds the properties of an update that decide whether a schema allows it.
type shape struct {
	updateKind
	subjectType, subjectRelation, caveat string
	isWildcard, expires                  bool
}

// maxShapes limits how many updates a survey samples for validation. Once the limit is reached, the survey
// still samples the first update of each new updateKind.
const maxShapes = 1000

// A survey holds the statistics and samples that NewPlan collects in its first pass over a source.
type survey struct {
	summary

	// firstBatch holds the whole change if isAtomic is set.
	firstBatch batch

	// samples holds representative updates, chosen by survey.sample. The server validates them, which catches
	// most errors before the first write.
	samples []Update
	shapes  map[shape]bool

	// conditional tracks the tuples that are written with a caveat or an expiry. It is indexed by the hash of
	// a tuple's key. The value is the hash of the whole tuple, as last written.
	conditional map[uint64]uint64
}

// A summary holds the statistics about a source that a Plan still needs after planning.
type summary struct {
	total, expired int
	isAtomic       bool
	counts         map[updateKind]uint64
	fingerprint    fingerprint
	// last is the set of relations, as "type#relation", that have an update with IsLast.
	last map[string]bool
}

// newSurvey reads all updates from source. It uses config to decide whether they fit in one write.
func newSurvey(source Source, config Config) (*survey, error) {
	s := &survey{
		summary:     summary{isAtomic: true, counts: map[updateKind]uint64{}, last: map[string]bool{}},
		shapes:      map[shape]bool{},
		conditional: map[uint64]uint64{},
	}

	now := time.Now()
	for u, err := range source {
		if err != nil {
			return nil, err
		}

		s.total++
		s.counts[kindOf(u)]++
		s.fingerprint = s.fingerprint.extend(u)
		s.sample(u)
		if u.IsLast {
			s.last[kindOf(u).String()] = true
		}

		fits := s.firstBatch.fits(u) || (config.IgnoreBatchBytes && !s.firstBatch.keys[u.Tuple.Key()])
		s.isAtomic = s.isAtomic && s.total <= config.BatchSize && fits
		if s.isAtomic {
			s.firstBatch.add(u, true)
		}

		if t := u.Tuple; u.Op != OpDelete && t.IsConditional() {
			s.conditional[hash(t.Key())] = hash(t)
			if t.ExpireTime.HasPassed(now) {
				s.expired++
			}
			// The server would reject the tuple only after the earlier batches have been written.
			if !t.ExpireTime.IsZero() && t.ExpireTime.Time().UTC().Year() == 1970 && !config.AllowEpochExpiry {
				return nil, epochExpiryError(u)
			}
		}
	}
	return s, nil
}

// epochExpiryError returns the same reason as the server does for a tuple that expires in 1970.
func epochExpiryError(u Update) error {
	return &BatchError{
		Batch: []Update{u},
		Err: &client.Error{
			Code:    codes.InvalidArgument,
			Reason:  client.ReasonInvalidField,
			Message: fmt.Sprintf("the expiry of %q is in 1970, so it was probably computed with the wrong time unit", u.Tuple.Key()),
			Fix:     "correct the time; only to restore a tuple that was stored with this expiry, use --allow-epoch-expiry or set AllowEpochExpiry",
		},
	}
}

// sample adds u to the samples if it is the first update of its kind. While there are fewer than maxShapes
// samples, it also adds the first update of each shape.
func (s *survey) sample(u Update) {
	t := u.Tuple
	kind := kindOf(u)
	key := shape{
		updateKind:      kind,
		subjectType:     t.Subject.Type,
		subjectRelation: t.Subject.Relation,
		caveat:          t.Caveat,
		isWildcard:      t.Subject.IsWildcard(),
		expires:         !t.ExpireTime.IsZero(),
	}
	if !s.shapes[key] && (len(s.shapes) < maxShapes || s.counts[kind] == 1) {
		s.shapes[key] = true
		s.samples = append(s.samples, u)
	}
}

// hasOp reports whether some update has the operation op.
func (s *summary) hasOp(op Op) bool {
	for kind := range s.counts {
		if kind.op == op {
			return true
		}
	}
	return false
}

// A fingerprint is a hash of a sequence of updates. It is only valid within one process.
type fingerprint uint64

// extend returns the fingerprint of the sequence after u has been appended.
func (f fingerprint) extend(u Update) fingerprint {
	type link struct {
		before fingerprint
		op     Op
		tuple  tuple.Tuple
	}
	return fingerprint(hash(link{f, u.Op, u.Tuple}))
}

var hashSeed = maphash.MakeSeed()

func hash[T comparable](value T) uint64 { return maphash.Comparable(hashSeed, value) }
