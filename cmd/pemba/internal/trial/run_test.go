package trial

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// These tests use scripted servers, so that they control time, lag and failures. The tests in package main
// use real servers.

// A script is a Server that computes its results with a function, and records the time of each request.
type script struct {
	response func(ctx context.Context, q Query) (Result, error)

	mu   sync.Mutex
	sent []time.Time
}

func (s *script) Send(ctx context.Context, q Query) (Result, error) {
	s.mu.Lock()
	s.sent = append(s.sent, time.Now())
	s.mu.Unlock()
	return s.response(ctx, q)
}

// allowing returns a server that allows the documents for which isAllowed returns true. Its lists contain the
// allowed documents among the first hundred, up to limit.
func allowing(limit int, isAllowed func(doc int, q Query) bool) *script {
	return &script{response: func(_ context.Context, q Query) (a Result, err error) {
		if q.Op == bench.Check {
			doc, _ := strconv.Atoi(q.Object.ID)
			return Result{Decision: map[bool]Decision{true: Allowed, false: Denied}[isAllowed(doc, q)]}, nil
		}
		for doc := 0; doc < 100 && len(a.Entries) < limit; doc++ {
			if isAllowed(doc, q) {
				err = a.add(strconv.Itoa(doc), Allowed)
			}
		}
		return a, err
	}}
}

func isEven(doc int, _ Query) bool { return doc%2 == 0 }

// failing returns a server like allowing(100, isEven), except that it fails with kind if fails holds.
func failing(kind FailureKind, fails func(doc int) bool) *script {
	healthy := allowing(100, isEven)
	return &script{response: func(ctx context.Context, q Query) (Result, error) {
		if doc, _ := strconv.Atoi(q.Object.ID); !fails(doc) {
			return healthy.response(ctx, q)
		}
		if kind == TimedOut {
			<-ctx.Done()
			return Result{}, ctx.Err()
		}
		return Result{}, &Failure{Kind: kind, Code: "code", Message: "message"}
	}}
}

func checks(n int) (all []Query) {
	for doc := range n {
		all = append(all, Query{
			Op: bench.Check, Object: tuple.Object{Type: "doc", ID: strconv.Itoa(doc)}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"},
		})
	}
	return all
}

func runWith(stop context.Context, peer, pemba Server, queries []Query) *Report {
	return Run(stop, Config{
		Servers: [2]Server{peer, pemba}, Rate: 20, Callers: 4, Timeout: time.Second, MaxErrors: 0.2,
		Explain: func(_ context.Context, q Query) string { return "because of " + q.Object.ID },
		OnStep:  func(Step, int) {}, OnProgress: func(int) {},
	}, queries)
}

// expect compares the outcomes and the differences of a report.
func expect(t *testing.T, r *Report, outcomes string, differences ...string) {
	t.Helper()
	got := []string{fmt.Sprintf("%d equal, %d different, %d changing, %d failed, %d unverified", r.Equal, r.Different, r.Changing, r.Failed, r.Unverified)}
	for _, d := range r.Differences {
		got = append(got, fmt.Sprintf("%s: %s, %s %s", d.Query, d.Peer, d.Pemba, d.Explanation))
	}
	if diff := cmp.Diff(append([]string{outcomes}, differences...), got); diff != "" {
		t.Errorf("the report differs (-want +got):\n%s", diff)
	}
}

// bubble runs a subtest with a simulated clock.
func bubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func TestRun_ReportsOnlyDifferencesThatLast(t *testing.T) {
	bubble(t, "one in 10,000", func(t *testing.T) {
		peer := allowing(100, isEven)
		r := runWith(t.Context(), peer, allowing(100, func(doc int, q Query) bool { return isEven(doc, q) || doc == 7777 }), checks(10_000))
		expect(t, r, "9999 equal, 1 different, 0 changing, 0 failed, 0 unverified", "doc:7777 view user:ann: denied, allowed because of 7777")
		if tries := peer.sent[10_000:]; len(tries) != Tries || tries[Tries-1].Sub(tries[0]) < ConfirmTime {
			t.Errorf("got the tries %v, want %d that span %s", tries, Tries, ConfirmTime)
		}
	})
	bubble(t, "the copy lags by nine seconds", func(t *testing.T) {
		start := time.Now()
		lagging := allowing(100, func(doc int, q Query) bool { return isEven(doc, q) && time.Since(start) > 9*time.Second })
		expect(t, runWith(t.Context(), allowing(100, isEven), lagging, checks(2)), "1 equal, 0 different, 1 changing, 0 failed, 0 unverified")
	})
	bubble(t, "the cache of the peer is stale", func(t *testing.T) {
		stale := allowing(100, func(doc int, q Query) bool { return isEven(doc, q) || q.Consistency != FullyConsistent })
		expect(t, runWith(t.Context(), stale, allowing(100, isEven), checks(2)), "1 equal, 0 different, 1 changing, 0 failed, 0 unverified")
	})
	bubble(t, "every tuple changes all the time", func(t *testing.T) {
		// A false difference has a chance of about 2^-47 for each query.
		coin := func(int, Query) bool { return rand.N(2) == 0 }
		if r := runWith(t.Context(), allowing(100, coin), allowing(100, coin), checks(3000)); r.Equal+r.Changing != 3000 || r.Changing == 0 {
			t.Errorf("got %+v, want only equal and changing answers", r.Figures)
		}
	})
	bubble(t, "a try fails", func(t *testing.T) {
		requests := 0
		flaky := failing(Broken, func(int) bool { requests++; return requests == 3 })
		r := runWith(t.Context(), flaky, allowing(100, func(int, Query) bool { return false }), checks(1))
		expect(t, r, "0 equal, 1 different, 0 changing, 0 failed, 0 unverified", "doc:0 view user:ann: allowed, denied because of 0")
	})
	bubble(t, "all tries fail", func(t *testing.T) {
		requests := 0
		down := failing(Broken, func(int) bool { requests++; return requests > 1 })
		expect(t, runWith(t.Context(), down, allowing(100, func(int, Query) bool { return false }), checks(1)),
			"0 equal, 0 different, 0 changing, 0 failed, 1 unverified")
	})
	bubble(t, "pemba hangs between the tries", func(t *testing.T) {
		start := time.Now()
		hanging := failing(TimedOut, func(int) bool { return time.Since(start) > 8*time.Second })
		r := runWith(t.Context(), allowing(100, func(int, Query) bool { return true }), hanging, checks(100))
		if took := time.Since(start); r.Abort == nil || r.Abort.Side != Pemba || r.Unverified != 50 || took > time.Minute {
			t.Errorf("got %+v and the abort %+v after %s", r.Figures, r.Abort, took)
		}
	})
}

func TestRun_ChecksTheEntriesInWhichListsDiffer(t *testing.T) {
	list := checks(1)[0].ListFor(bench.ListObjects)
	bubble(t, "the peer cuts its list", func(t *testing.T) {
		peer := allowing(10, isEven)
		r := runWith(t.Context(), peer, allowing(100, isEven), []Query{list, list})
		expect(t, r, "2 equal, 0 different, 0 changing, 0 failed, 0 unverified")
		if r.UnevenLists != 2 || len(peer.sent) != 2+40 {
			t.Errorf("got %d uneven lists and %d requests, want 2 and 42", r.UnevenLists, len(peer.sent))
		}
	})
	bubble(t, "the check of an entry fails", func(t *testing.T) {
		pemba := failing(Broken, func(doc int) bool { return doc == 50 })
		expect(t, runWith(t.Context(), allowing(10, isEven), pemba, []Query{list}), "0 equal, 0 different, 0 changing, 0 failed, 1 unverified")
	})
	bubble(t, "each side has an entry too many", func(t *testing.T) {
		peer := allowing(10, func(doc int, q Query) bool { return isEven(doc, q) || doc == 3 })
		pemba := allowing(100, func(doc int, q Query) bool { return isEven(doc, q) || doc == 91 })
		expect(t, runWith(t.Context(), peer, pemba, []Query{list}), "0 equal, 1 different, 0 changing, 0 failed, 0 unverified",
			"doc:3 view user:ann: allowed, denied because of 3", "doc:91 view user:ann: denied, allowed because of 91")
	})
}

// listing returns a server that decides checks like allowing(100, isEven), and returns list for every list
// query. Unless the subject is ann, it decides by the subject's ID instead of the document's ID.
func listing(list Result) *script {
	healthy := allowing(100, isEven)
	return &script{response: func(ctx context.Context, q Query) (Result, error) {
		if q.Op != bench.Check {
			return list, nil
		}
		if q.Subject.ID != "ann" {
			q.Object.ID = q.Subject.ID
		}
		return healthy.response(ctx, q)
	}}
}

func TestRun_ReportsAListOfPembaThatContradictsACheck(t *testing.T) {
	type entries = map[string]Decision
	objects, subjects := checks(1)[0].ListFor(bench.ListObjects), checks(1)[0].ListFor(bench.ListSubjects)
	page := objects
	page.Limit = 2
	one, two, others, everybody := entries{"0": Allowed}, entries{"0": Allowed, "2": Allowed}, entries{"4": Allowed, "6": Allowed}, entries{"*": Allowed}

	for name, c := range map[string]struct {
		query Query
		peer  entries
		pemba Result
		// want is the decision that pemba's list wrongly implies, or empty.
		want Decision
	}{
		"an omission":                         {objects, two, Result{Entries: one}, Denied},
		"an omission in an equally long list": {objects, two, Result{Entries: others}, Denied},
		"a denied entry":                      {objects, one, Result{Entries: entries{"0": Allowed, "1": Allowed}}, Allowed},
		"a conditional entry":                 {objects, one, Result{Entries: entries{"0": Conditional}}, Conditional},
		"a denied entry of the peer":          {objects, entries{"0": Allowed, "1": Allowed}, Result{Entries: one}, ""},
		"a lower limit":                       {objects, two, Result{Entries: one, IsTruncated: true}, Denied},
		"the same limit":                      {objects, two, Result{Entries: others, IsTruncated: true}, ""},
		"a full page":                         {page, two, Result{Entries: others}, ""},
		"a short page":                        {page, two, Result{Entries: one}, Denied},
		"a denied entry on a full page":       {page, two, Result{Entries: entries{"0": Allowed, "1": Allowed}}, Allowed},
		"a subject under a wildcard":          {subjects, entries{"*": Allowed, "2": Allowed}, Result{Entries: everybody}, ""},
		"a missing wildcard":                  {subjects, everybody, Result{}, Denied},
		"a missing exclusion":                 {subjects, entries{"*": Allowed, "1": Denied}, Result{Entries: everybody, NamesExclusions: true}, Allowed},
	} {
		bubble(t, name, func(t *testing.T) {
			r := runWith(t.Context(), listing(Result{Entries: c.peer}), listing(c.pemba), []Query{c.query, c.query})
			if c.want == "" {
				expect(t, r, "2 equal, 0 different, 0 changing, 0 failed, 0 unverified")
			} else if r.Different != 2 || len(r.Differences) != 1 {
				t.Errorf("got %+v and %+v, want two different answers with one cause", r.Figures, r.Differences)
			} else if got := r.Differences[0].Contradiction; got.Listed != c.want || (got.Advice != "") != c.pemba.IsTruncated {
				t.Errorf("got %+v, want %s, and advice only for a truncated list", got, c.want)
			}
		})
	}

	bubble(t, "the copy catches up after the list", func(t *testing.T) {
		start := time.Now()
		lagging := allowing(100, func(doc int, q Query) bool { return isEven(doc, q) && time.Since(start) > 0 })
		expect(t, runWith(t.Context(), allowing(100, isEven), lagging, []Query{objects}), "0 equal, 0 different, 1 changing, 0 failed, 0 unverified")
	})

	bubble(t, "a revoked entry does not hide the others", func(t *testing.T) {
		start := time.Now()
		isAllowed := func(doc int, q Query) bool {
			return isEven(doc, q) && (doc != 2 || time.Since(start) < 5*time.Second)
		}
		expect(t, runWith(t.Context(), allowing(3, isAllowed), allowing(1, isAllowed), []Query{objects}),
			"0 equal, 1 different, 0 changing, 0 failed, 0 unverified", "doc:4 view user:ann: allowed, allowed because of 4")
	})

	bubble(t, "every tuple changes all the time", func(t *testing.T) {
		// A false difference has a chance of less than 2^-40 for each entry.
		coin := func(int, Query) bool { return rand.N(2) == 0 }
		expect(t, runWith(t.Context(), allowing(100, coin), allowing(100, coin), []Query{objects}), "0 equal, 0 different, 1 changing, 0 failed, 0 unverified")
	})
}

func TestRun_ReportsARejectedCheckThatPembaAllows(t *testing.T) {
	always := func(int) bool { return true }
	const oneDifferent, gain = "0 equal, 1 different, 0 changing, 0 failed, 0 unverified", "doc:0 view user:ann: rejected, allowed because of 0"
	bubble(t, "many rejections do not stop the trial", func(t *testing.T) {
		r := runWith(t.Context(), failing(InvalidQuery, always), allowing(100, isEven), checks(400))
		if r.Abort != nil || r.Different != 200 || r.Failed != 200 || r.Timed != 0 || r.Differences[0].Rejection != "code: message" {
			t.Errorf("got %+v and the abort %+v, want 200 different and 200 failed answers", r.Figures, r.Abort)
		}
	})
	bubble(t, "an entry of a rejected list", func(t *testing.T) {
		expect(t, runWith(t.Context(), failing(InvalidQuery, always), allowing(1, isEven), []Query{checks(1)[0].ListFor(bench.ListObjects)}), oneDifferent, gain)
	})
	bubble(t, "the peer rejects and denies in turn", func(t *testing.T) {
		requests := 0
		peer := failing(InvalidQuery, func(int) bool { requests++; return requests%2 == 1 })
		r := runWith(t.Context(), peer, allowing(100, func(int, Query) bool { return true }), checks(2)[1:])
		expect(t, r, oneDifferent, "doc:1 view user:ann: rejected, allowed because of 1")
	})
	for name, kind := range map[string]FailureKind{"an outage": Broken, "a timeout": TimedOut, "a wrong key": Unauthorized} {
		bubble(t, name+" is an error", func(t *testing.T) {
			expect(t, runWith(t.Context(), failing(kind, always), allowing(100, isEven), checks(1)), "0 equal, 0 different, 0 changing, 1 failed, 0 unverified")
		})
	}
}

func TestRun_ProtectsThePeer(t *testing.T) {
	bubble(t, "no step exceeds the rate, not even after a stall", func(t *testing.T) {
		peer := failing(TimedOut, func(doc int) bool { return doc >= 10 && doc < 14 })
		runWith(t.Context(), peer, allowing(100, func(int, Query) bool { return true }), append(checks(99), checks(2)[1].ListFor(bench.ListObjects)))
		for i := range peer.sent[1:] {
			if gap := peer.sent[i+1].Sub(peer.sent[i]); gap < time.Second/20-timerSlack {
				t.Fatalf("request %d follows its predecessor after %s", i+1, gap)
			}
		}
	})
	for name, kind := range map[string]FailureKind{"errors": Broken, "timeouts": TimedOut} {
		bubble(t, name, func(t *testing.T) {
			peer := failing(kind, func(doc int) bool { return doc >= 500 })
			r := runWith(t.Context(), peer, allowing(100, func(doc int, q Query) bool { return isEven(doc, q) || doc == 1 }), checks(1000))
			expect(t, r, "499 equal, 0 different, 0 changing, 21 failed, 1 unverified")
			if r.Abort == nil || r.Abort.Side != Peer || len(peer.sent) > 525 || r.Errors[0].IsTimeout != (kind == TimedOut) {
				t.Errorf("got the abort %+v and the errors %+v after %d requests", r.Abort, r.Errors, len(peer.sent))
			}
		})
	}
	bubble(t, "only pemba refuses", func(t *testing.T) {
		r := runWith(t.Context(), allowing(100, isEven), failing(InvalidQuery, func(int) bool { return true }), checks(1000))
		expect(t, r, "0 equal, 0 different, 0 changing, 21 failed, 0 unverified")
	})
	bubble(t, "some questions are invalid", func(t *testing.T) {
		isInvalid := func(doc int) bool { return doc%200 < 50 }
		r := runWith(t.Context(), failing(InvalidQuery, isInvalid), failing(InvalidQuery, isInvalid), checks(1000))
		expect(t, r, "750 equal, 0 different, 0 changing, 250 failed, 0 unverified")
	})
	bubble(t, "all questions are invalid", func(t *testing.T) {
		isInvalid := func(int) bool { return true }
		r := runWith(t.Context(), failing(InvalidQuery, isInvalid), failing(InvalidQuery, isInvalid), checks(1000))
		expect(t, r, "0 equal, 0 different, 0 changing, 100 failed, 0 unverified")
	})
}

func TestRun_ReportsWhatItHasWhenItIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop, cancel := context.WithTimeout(t.Context(), 30*time.Second-time.Second/40)
		defer cancel()
		start := time.Now()
		r := runWith(stop, allowing(100, isEven), allowing(100, func(int, Query) bool { return true }), checks(10_000))
		if r.Unsent != 9400 || r.Equal != 300 || r.Different < 190 || r.Different+r.Unverified != 300 || r.Unverified == 0 || time.Since(start) > 90*time.Second {
			t.Errorf("got %+v and %d unasked questions after %s", r.Figures, r.Unsent, time.Since(start))
		}
	})
}
