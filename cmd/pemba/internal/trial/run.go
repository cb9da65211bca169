package trial

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/internal/wait"
)

// A Side is one of the two servers.
type Side int

// Peer and Pemba are the two sides. They also index the arrays that hold one value per server.
const (
	Peer Side = iota
	Pemba
)

// Config configures a trial. All fields are required.
type Config struct {
	Servers [2]Server

	// Rate is the maximum number of requests per second to the peer. It applies to all steps of the trial.
	Rate float64

	// Callers limits the number of concurrent queries.
	Callers int

	// Timeout limits each request.
	Timeout time.Duration

	// MaxErrors is the highest tolerated error rate, as a fraction of a server's last ErrorWindow requests.
	MaxErrors float64

	// Explain returns pemba's explanation of its decision on a check. It may be called concurrently.
	Explain func(context.Context, Query) string

	// OnStep is called before each step that has work to do, with the number of queries in the step.
	// OnProgress is called with the number of queries that the current step has sent so far. The calls are
	// never concurrent.
	OnStep     func(step Step, queries int)
	OnProgress func(sent int)
}

// A Step is a part of a trial.
type Step uint8

// These are the steps, in their order. The documentation of the package describes them.
const (
	Sending Step = iota
	CheckingEntries
	Confirming
	ConfirmingLists
)

const (
	// maxListEntries limits the total number of differing list entries that a trial keeps in memory.
	maxListEntries = 1_000_000

	// GracePeriod limits how long each verification pass may run once the trial has been told to stop.
	GracePeriod = 10 * time.Second

	// timerSlack is the timer delay that the rate limiter compensates for.
	timerSlack = 5 * time.Millisecond
)

// A run is a trial in progress.
type run struct {
	Config

	// The stop context is canceled when the caller wants to end the trial. The ctx context is canceled, with
	// an *Abort as its cause, when a server has failed too often.
	stop  context.Context
	ctx   context.Context
	abort context.CancelCauseFunc

	// nextTurn is the earliest time of the next request to the peer.
	nextTurn time.Time

	// mu guards the following fields. During the Sending step, it also guards the fields of each suspect.
	mu       sync.Mutex
	results  []result
	suspects []*suspect
	byKey    map[string]*suspect
	lists    []*listSuspect

	// listEntries is the total number of differing entries in all lists.
	listEntries int
	errors      errorLog
}

// A result records how both servers responded to one query.
type result struct {
	query   *Query
	replies [2]reply

	// check is set if the query is a check that the servers decided differently.
	check *suspect

	// entries holds the IDs on which the two servers' lists disagreed. The list field is set if checking
	// those IDs contradicted pemba's list.
	entries []listEntry
	list    *listSuspect

	// hasDroppedEntries is true if the lists differed, but the differing entries were dropped because of
	// maxListEntries.
	hasDroppedEntries bool

	// peerLength is the number of entries in the peer's list.
	peerLength int
}

// A reply records the latency and the error, if any, of one request.
type reply struct {
	took    time.Duration
	failure *Failure
}

func (r reply) isRejected() bool { return r.failure != nil && r.failure.Kind == InvalidQuery }

// Run sends the queries to both servers in order, and then verifies the differences that it finds.
//
// When the context is canceled, Run skips the remaining queries, but still spends a short time verifying
// differences. If a server fails too often, Run stops immediately and sets Report.Abort.
func Run(stop context.Context, config Config, queries []Query) *Report {
	r := &run{Config: config, stop: stop, byKey: map[string]*suspect{}}
	r.ctx, r.abort = context.WithCancelCause(context.WithoutCancel(stop))
	defer r.abort(nil)
	start := time.Now()
	r.OnStep(Sending, len(queries))
	r.each(len(queries), true, 0, func(i int) { r.compare(&queries[i], Side(i%2)) })
	elapsed := time.Since(start)
	r.checkEntries()
	r.confirm()
	r.confirmLists()
	report := r.report(elapsed)
	report.Unsent = len(queries) - len(r.results)
	report.Abort, _ = errors.AsType[*Abort](context.Cause(r.ctx))
	return report
}

// The each method calls do(i) for i in [0, n), with up to r.Callers calls at once, and returns the number of
// calls made. If isPaced is true, it limits the calls to r.Rate, and each call may send one request to the
// peer.
//
// It stops early if the trial is aborted. It also stops once r.stop is canceled, but not before it has run
// for the given grace period.
func (r *run) each(n int, isPaced bool, grace time.Duration, do func(i int)) (called int) {
	start := time.Now()
	callers := make(chan struct{}, r.Callers)
	var calls sync.WaitGroup
	defer calls.Wait()
	for i := range n {
		callers <- struct{}{}
		if isPaced {
			r.awaitTurn()
			r.OnProgress(i)
		}
		if r.ctx.Err() != nil || (r.stop.Err() != nil && time.Since(start) >= grace) {
			return i
		}
		calls.Go(func() {
			do(i)
			<-callers
		})
	}
	return n
}

// awaitTurn waits until r.Rate allows another request to the peer. Unused capacity does not accumulate, so a
// peer that recovers from a stall does not receive a burst of requests.
func (r *run) awaitTurn() {
	if earliest := time.Now().Add(-timerSlack); r.nextTurn.Before(earliest) {
		r.nextTurn = earliest
	}
	wait.Sleep(r.ctx, time.Until(r.nextTurn))
	r.nextTurn = r.nextTurn.Add(time.Duration(float64(time.Second) / r.Rate))
}

// Send sends q to a server and waits for the result, up to the given timeout.
func Send(ctx context.Context, server Server, q Query, timeout time.Duration) (Result, *Failure) {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	response, err := server.Send(ctx, q)
	switch failure, isFailure := errors.AsType[*Failure](err); {
	case err == nil:
		return response, nil
	case !time.Now().Before(deadline):
		return Result{}, &Failure{Kind: TimedOut, Code: "timeout", Message: "no answer within " + timeout.String()}
	case isFailure:
		return Result{}, failure
	}
	return Result{}, &Failure{Code: "error", Message: err.Error()}
}

// sendToBoth sends q to the two servers one after the other, so that they do not compete for a CPU. If the
// trial is aborted in the meantime, it returns false and the caller must ignore the replies.
//
// If the peer rejects a check that pemba allows, the peer's decision is set to Rejected. This counts as a
// difference, not as an error. The peer's reply still records the failure, so that the query is excluded from
// the latency statistics.
func (r *run) sendToBoth(q *Query, first Side) (responses [2]Result, replies [2]reply, ok bool) {
	for _, side := range []Side{first, 1 - first} {
		start := time.Now()
		responses[side], replies[side].failure = Send(r.ctx, r.Servers[side], *q, r.Timeout)
		replies[side].took = time.Since(start)
	}
	logged := replies
	if replies[Peer].isRejected() && responses[Pemba].Decision == Allowed {
		responses[Peer].Decision = Rejected
		logged[Peer].failure = nil
	}
	return responses, replies, r.record(q, logged)
}

// record logs the failures in replies, and aborts the trial if there are too many. It returns false if the
// trial had already been aborted.
func (r *run) record(q *Query, replies [2]reply) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return false
	}
	if abort := r.errors.record(q, replies, r.MaxErrors); abort != nil {
		r.abort(abort)
	}
	return true
}

func bothSucceeded(replies [2]reply) bool {
	return replies[Peer].failure == nil && replies[Pemba].failure == nil
}

// isComparable reports whether the results of sendToBoth can be compared. If only the peer rejects a list
// query, its list is treated as empty. Every entry in pemba's list then gets checked, which reveals any
// access that only pemba grants.
func isComparable(q *Query, responses [2]Result, replies [2]reply) bool {
	isRejectedList := q.Op != bench.Check && replies[Peer].isRejected() && replies[Pemba].failure == nil
	return bothSucceeded(replies) || responses[Peer].Decision == Rejected || isRejectedList
}

// compare sends q to both servers, starting with the given side. It records the result, and creates a suspect
// for each difference.
func (r *run) compare(q *Query, first Side) {
	responses, replies, ok := r.sendToBoth(q, first)
	if !ok {
		return
	}

	ids := differingEntries(responses[Peer], responses[Pemba])
	slices.Sort(ids)
	res := result{query: q, replies: replies, peerLength: len(responses[Peer].Entries)}

	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !isComparable(q, responses, replies):
		// There is nothing to compare.
	case q.Op == bench.Check && responses[Peer].Decision != responses[Pemba].Decision:
		res.check = r.suspectFor(*q)
		res.check.observe(responses, replies)
	case r.listEntries+len(ids) > maxListEntries:
		res.hasDroppedEntries = true
	default:
		r.listEntries += len(ids)
		for _, id := range ids {
			s := r.suspectFor(q.checkOf(id))
			if s.list == nil || len(ids) < s.siblings {
				s.list = q
				s.siblings = len(ids)
			}
			res.entries = append(res.entries, listEntry{id: id, check: s, listed: listedDecisionOf(id, q, responses[Pemba], res.peerLength)})
		}
	}
	r.results = append(r.results, res)
}

// suspectFor returns the suspect for the given check, creating it if necessary. All queries that lead to the
// same check share one suspect.
func (r *run) suspectFor(check Query) *suspect {
	key := check.key()
	if r.byKey[key] == nil {
		check.Consistency = FullyConsistent
		r.byKey[key] = &suspect{check: check, outcome: unverified}
		r.suspects = append(r.suspects, r.byKey[key])
	}
	return r.byKey[key]
}

// checkEntries takes each ID on which two lists disagreed, and checks it on both servers. It starts with the
// lists that have the fewest differences, because a list with many was probably just truncated.
func (r *run) checkEntries() {
	entries := slices.DeleteFunc(slices.Clone(r.suspects), (*suspect).isObserved)
	if len(entries) == 0 || r.ctx.Err() != nil {
		return
	}
	slices.SortStableFunc(entries, func(a, b *suspect) int { return cmp.Compare(a.siblings, b.siblings) })
	r.OnStep(CheckingEntries, len(entries))
	r.each(len(entries), true, GracePeriod, func(i int) {
		if responses, replies, ok := r.sendToBoth(&entries[i].check, Peer); ok && isComparable(&entries[i].check, responses, replies) {
			entries[i].observe(responses, replies)
		}
	})
}
