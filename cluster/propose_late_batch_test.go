package cluster

import (
	"context"
	"testing"
	"time"
)

func TestForward_ProposesALateCommandOnlyIfItsCallerStillWaits(t *testing.T) {
	for name, test := range map[string]struct {
		batchDelay, responseDelay, deadline time.Duration
		isApplied                           bool
	}{
		"the caller has given up":           {batchDelay: 3 * time.Second, deadline: 2 * time.Second},
		"the caller still waits":            {batchDelay: 20 * time.Second, deadline: time.Minute, isApplied: true},
		"the confirmation is out of date":   {batchDelay: 2 * time.Second, responseDelay: 4 * time.Second, deadline: 3 * time.Second},
		"the confirmation is slow but true": {batchDelay: 2 * time.Second, responseDelay: 4 * time.Second, deadline: time.Minute, isApplied: true},
		"a timely group needs none":         {batchDelay: time.Second / 3, responseDelay: time.Minute, deadline: time.Second, isApplied: true},
	} {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, nil)
				leader := l.leaderOf(t, ids...)
				follower := followers(leader, ids)[0]
				propose(t, l.running(follower), write(0))
				l.setClocks(5*time.Second, follower)
				l.batchDelay.Store(int64(test.batchDelay))
				l.nextConfirmationDelay.Store(int64(test.responseDelay))

				ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
				defer cancel()
				if _, err := l.running(follower).Propose(ctx, write(1)); (err == nil) != test.isApplied {
					t.Fatalf("got the error %v, want success to be %v", err, test.isApplied)
				}
				<-time.After(10 * time.Second)
				want := &ledger{outcomes: map[int]error{1: ErrNotProposed}}
				if test.isApplied {
					want.outcomes[1] = nil
				}
				want.check(t, l.running(leader))
			})
		})
	}
}
