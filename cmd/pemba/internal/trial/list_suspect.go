package trial

import (
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/internal/wait"
)

// A listEntry is an ID on which the two servers' lists disagree. Either one list lacks the ID, or the lists
// give it different decisions.
type listEntry struct {
	id    string
	check *suspect

	// listed is the decision for the ID according to pemba's list. It is empty if the list is inconclusive.
	listed Decision
}

// isContradicted reports whether pemba's list is inconsistent with a check of this entry. It considers only
// checks on which both servers agree.
func (e listEntry) isContradicted() bool {
	return e.check.outcome == equal && e.listed != "" && e.listed != e.check.decisions[Pemba]
}

// listedDecisionOf infers the decision for one ID from pemba's result for the list query q. It returns "" if
// the result is inconclusive, for example because it is only one page. peerLength is the length of the peer's
// result.
func listedDecisionOf(id string, q *Query, list Result, peerLength int) Decision {
	switch {
	case list.Entries[id] != "":
		return list.Entries[id]
	case q.Limit > 0 && len(list.Entries) >= int(q.Limit):
		// The ID may be on a later page, because the servers need not return results in the same order.
		return ""
	case list.IsTruncated && len(list.Entries) >= peerLength:
		// The list is truncated, but no shorter than the peer's. Do not count the missing ID against pemba.
		return ""
	case list.IsTruncated || q.Op != bench.ListSubjects || list.Entries["*"] == "":
		return Denied
	case list.NamesExclusions:
		return list.Entries["*"]
	}
	return ""
}

// A listSuspect is a list query whose result from pemba is inconsistent with individual checks. A concurrent
// write could explain the inconsistency, so it is reported only if it persists.
type listSuspect struct {
	// list is the list query, with Consistency set to FullyConsistent.
	list       Query
	peerLength int
	outcome    outcome

	// entries holds the entries that have been inconsistent in every attempt so far. Only the first entry's
	// check is retried. The confirmations field counts the retries in which it was still inconsistent.
	entries       []listEntry
	confirmations int

	// limit is the length of pemba's list if it was truncated, and otherwise 0.
	limit int

	// explanation is pemba's explanation of the first entry's check. It is set once the difference is
	// confirmed.
	explanation string
}

// findListSuspects finds the lists from pemba that contradict a check, and attaches a listSuspect to each
// one's result. Identical queries share one listSuspect.
func (r *run) findListSuspects() {
	byKey := map[string]*listSuspect{}
	isKnown := map[[2]string]bool{}
	for i := range r.results {
		res := &r.results[i]
		entries := slices.DeleteFunc(slices.Clone(res.entries), func(e listEntry) bool { return !e.isContradicted() })
		if len(entries) == 0 {
			continue
		}
		key := fmt.Sprint(res.query.key(), res.query.IsStreamed, res.query.Limit)
		s := byKey[key]
		if s == nil {
			s = &listSuspect{list: *res.query, outcome: unverified}
			s.list.Consistency = FullyConsistent
			byKey[key] = s
			r.lists = append(r.lists, s)
		}
		s.peerLength = max(s.peerLength, res.peerLength)
		for _, e := range entries {
			if !isKnown[[2]string{key, e.id}] {
				isKnown[[2]string{key, e.id}] = true
				s.entries = append(s.entries, e)
			}
		}
		res.list = s
	}
}

// confirmLists retries each list that contradicted a check, to find out whether the contradiction persists or
// was temporary. It queries only pemba, because the peer has already agreed with the checks.
func (r *run) confirmLists() {
	r.findListSuspects()
	open := slices.Clone(r.lists)
	if len(open) == 0 || r.ctx.Err() != nil {
		return
	}
	r.OnStep(ConfirmingLists, len(open))
	start := time.Now()
	for lateTries := 0; lateTries < Tries+spareTries && len(open) > 0; {
		isLate := time.Since(start) >= ConfirmTime
		if isLate {
			lateTries++
		}
		reached := r.each(len(open), false, GracePeriod, func(i int) {
			s := open[i]
			if r.tryList(s) && isLate && s.confirmations >= Tries {
				s.outcome = different
				s.explanation = r.Explain(r.ctx, s.entries[0].check.check)
			}
		})
		open = slices.DeleteFunc(open[:reached], func(s *listSuspect) bool { return s.outcome != unverified })
		wait.Sleep(r.ctx, watchInterval)
	}
}

// tryList sends the list query and one of its checks to pemba again, and reports whether they still
// contradict each other.
func (r *run) tryList(s *listSuspect) bool {
	list, ok := r.sendToPemba(&s.list)
	if !ok {
		return false
	}
	s.limit = 0
	if list.IsTruncated {
		s.limit = len(list.Entries)
	}
	first := s.entries[0].id
	s.entries = slices.DeleteFunc(s.entries, func(e listEntry) bool { return listedDecisionOf(e.id, &s.list, list, s.peerLength) != e.listed })
	for ; len(s.entries) > 0; s.entries = s.entries[1:] {
		e := s.entries[0]
		if e.id != first {
			s.confirmations = 0
		}
		response, ok := r.sendToPemba(&e.check.check)
		if !ok {
			return false
		}
		if response.Decision == e.check.decisions[Pemba] {
			s.confirmations++
			return true
		}
	}
	s.outcome = changing
	return false
}

// sendToPemba sends q to pemba only, and reports whether the request succeeded. A failure counts toward
// Config.MaxErrors.
func (r *run) sendToPemba(q *Query) (Result, bool) {
	response, failure := Send(r.ctx, r.Servers[Pemba], *q, r.Timeout)
	return response, r.record(q, [2]reply{Pemba: {failure: failure}}) && failure == nil
}

func (s *listSuspect) difference() Difference {
	d := s.entries[0].check.difference()
	d.List = s.list.String()
	d.Explanation = s.explanation
	d.Contradiction = &Contradiction{Listed: s.entries[0].listed, Entries: len(s.entries)}
	if s.limit > 0 && s.limit < s.peerLength {
		d.Contradiction.Advice = fmt.Sprintf("pemba truncates the list at %d results, and OpenFGA returns %d. "+
			`Raise --openfga-list-limit of "pemba serve" to OpenFGA's limit.`, s.limit, s.peerLength)
	}
	return d
}
