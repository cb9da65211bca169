package iam

import (
	"fmt"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// maxSubjectRevocations limits how many tokens of one subject a node revokes per clock hour. Each
	// revocation is stored, and any account can create unlimited tokens. Without this limit, one account
	// could quickly use up its organization's memory.
	maxSubjectRevocations = 2_000
	// maxRevocationsWhenFull is the lower hourly limit on token revocations that applies while the subject's
	// organization is out of capacity.
	maxRevocationsWhenFull = 20
	// maxSignInBytes limits the bytes that one user's sign-ins may write to the log, per node and clock hour.
	// A sign-in takes 2 to 5 KiB.
	maxSignInBytes = 256 << 10
	// maxSignInExcess limits how far sign-ins can exceed an organization's memory quota. Sign-ins are
	// accepted until usage reaches 2*quota + maxSignInExcess bytes.
	maxSignInExcess = 8 << 20
	// maxPaddingBytes limits the extra data that an organization can write as part of removals while it is
	// out of capacity. (See effectSummary.padding.) The limit applies per organization, node and clock hour.
	// The organization's owners have a separate allowance of the same size.
	maxPaddingBytes = 1 << 20
)

// An allowance is an hourly rate limit, counted separately for each account or organization. The counts reset
// at the start of each clock hour. Each node keeps its own counts, because a shared counter would make
// concurrent changes conflict. An allowance is safe for concurrent use.
type allowance struct {
	// limit is the number of units that each account or organization may use per hour.
	limit int

	// mu guards the fields below.
	mu sync.Mutex
	// hour is the current hour, counted from 1970.
	hour int64
	// used maps the ID of an account or organization to the units that it has used in the current hour.
	used map[string]int
}

// take charges n units to the account or organization with the given ID, and reports whether the charge was
// accepted. now is in Unix nanoseconds. A charge is rejected only if the limit has already been reached, so
// the last charge of an hour may exceed the limit.
func (a *allowance) take(id string, n int, now int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	// Reset the counts when a new hour starts. A time from the previous hour is just a call arriving out of
	// order. An even earlier time means that the clock was corrected, so reset then too.
	if hour := now / int64(time.Hour); a.used == nil || hour > a.hour || hour < a.hour-1 {
		a.hour = hour
		a.used = map[string]int{}
	}
	if a.used[id] >= a.limit {
		return false
	}
	a.used[id] += n
	return true
}

func tooManyRevocations(who Subject, limit int) *Error {
	return &Error{
		Reason:  apierr.Throttled,
		Detail:  apierr.LimitName("token_revocations"),
		Limit:   int64(limit),
		Message: fmt.Sprintf("the token is not revoked, because this node has revoked %d tokens of %s in this hour", limit, who),
		Fix:     "delete the key or suspend the account, which ends all its tokens",
	}
}

func tooManySignIns(who Subject, now int64) *Error {
	wait := time.Hour - time.Duration(now)%time.Hour
	return &Error{
		Reason:     apierr.Throttled,
		Detail:     apierr.LimitName("sign_ins"),
		Message:    fmt.Sprintf("%s has signed in too often in this hour", who),
		Fix:        fmt.Sprintf("use the refresh token of an earlier sign-in, or wait %v", wait.Round(time.Second)),
		RetryDelay: wait,
	}
}
