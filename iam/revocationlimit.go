package iam

import (
	"fmt"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// maxSubjectRevocations is the number of one subject's tokens that one node revokes per clock hour.
const maxSubjectRevocations = 2_000

// revocationLimit limits the rate at which one subject's tokens are revoked. Any account can create
// unlimited tokens, and by revoking them it could quickly use up the memory of its organization. Each
// node counts separately, because a shared counter would make revocations conflict. It is safe for
// concurrent use.
type revocationLimit struct {
	// subjectLimit is the hourly limit.
	subjectLimit int

	// mu guards the fields below.
	mu sync.Mutex
	// hour is the current hour, counted from 1970.
	hour int64
	// counts holds the revocations in that hour for each subject.
	counts map[Subject]int
}

// take counts the revocation of one of who's tokens at the time now, in Unix nanoseconds. It returns
// an error instead if the subject has reached the hourly limit.
func (l *revocationLimit) take(who Subject, now int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Times may arrive slightly out of order. A larger step back means that the clocks were ahead.
	if hour := now / int64(time.Hour); hour > l.hour || hour < l.hour-1 {
		l.hour = hour
		l.counts = map[Subject]int{}
	}
	if l.counts[who] >= l.subjectLimit {
		return &Error{Reason: apierr.TooManyRevocations,
			Message: fmt.Sprintf("the token is not revoked, because this node has revoked %d tokens of %s in this hour", l.subjectLimit, who),
			Fix:     "delete the key or suspend the account, which ends all its tokens"}
	}
	l.counts[who]++
	return nil
}
