package bench

import (
	"fmt"
	"math/rand/v2"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A listing tracks the results of one list request as they arrive. It counts them and notes when the first
// arrives. To verify a sampled list, it picks some random IDs in advance and watches for them in the results.
type listing struct {
	population *Population
	op         Op
	random     *rand.Rand
	query      Query
	results    int
	first      time.Time // when the first result arrived
	// watched counts how often each watched ID has occurred. It is nil if the list is not sampled.
	watched map[string]int
	// allowsDuplicates is copied from Load.AllowDuplicates.
	allowsDuplicates bool
}

// begin resets l for a new list request. It returns the request's slot in the verification sample, or -1 if
// the request is not sampled.
func (l *listing) begin(q Query, tally *stats) int {
	l.query = q
	l.results = 0
	l.first = time.Time{}
	l.watched = nil
	slot := tally.sample.offer()
	if slot < 0 {
		return slot
	}
	count, id := l.population.listCandidates(&l.query, l.op)
	l.watched = make(map[string]int, tally.sample.size)
	for range tally.sample.size {
		l.watched[id(l.random.IntN(count))] = 0
	}
	return slot
}

// add records a result.
func (l *listing) add(id string) {
	if l.results == 0 {
		l.first = time.Now()
	}
	l.results++
	if l.watched == nil {
		return
	}
	if n, ok := l.watched[id]; ok {
		l.watched[id] = n + 1
	}
}

// end records the finished list in tally, measuring its latency from the due time. slot must be the result of
// l.begin.
func (l *listing) end(due time.Time, slot int, tally *stats) error {
	if l.results == 0 {
		l.first = time.Now()
	}
	tally.recordResponse(due, l.results)
	record(tally.first, l.first.Sub(due))
	if slot < 0 {
		return nil
	}
	kept, err := l.sampled()
	tally.sample.groups[slot] = kept
	return err
}

// sampled returns the decision that the list implies for each watched ID. An ID that was listed more
// than once is an error, unless duplicates are allowed.
func (l *listing) sampled() ([]Observation, error) {
	var all []Observation
	for id, times := range l.watched {
		q := l.query
		if l.op == ListObjects {
			q.Object.ID = id
		} else {
			q.Subject = tuple.Subject{Type: q.Subject.Type, ID: id}
		}
		if times > 1 && !l.allowsDuplicates {
			return nil, fmt.Errorf("%s is listed %d times", id, times)
		}
		all = append(all, Observation{q, l.op, decisionOf(times > 0)})
	}
	return all, nil
}

func decisionOf(allowed bool) pb.Decision {
	if allowed {
		return pb.Decision_DECISION_ALLOWED
	}
	return pb.Decision_DECISION_DENIED
}
