package iam

import (
	"context"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/authz"
)

const (
	// lastUsePeriod is the interval at which a node stores the last-use times of credentials.
	lastUsePeriod = time.Minute
	// lastUseWait is the timeout for storing last-use times. It also applies during shutdown.
	lastUseWait = time.Second
	// maxLastUses is the maximum number of last-use times that one command writes.
	maxLastUses = 200
)

// lastUses collects the times at which credentials were used. Each node writes its collected
// times once a minute, so a crash loses the uses of the last minute. To save writes, only the
// first use of a credential in each hour is stored. A stored time can therefore be up to an hour
// earlier than the actual last use.
type lastUses struct {
	mu sync.Mutex
	// times maps a credential's ID to its time of use in Unix nanoseconds. It is guarded by mu.
	times map[string]int64
}

// record notes that a credential was used at the given time.
func (u *lastUses) record(id string, ns int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if isLaterHour(u.times[id], ns) {
		if u.times == nil {
			u.times = map[string]int64{}
		}
		u.times[id] = ns
	}
}

// noteCaller records that a caller's API key or access key was used. It takes the lock only once
// an hour for each cached caller, so it is cheap enough to call for every request.
func (u *lastUses) noteCaller(p *Principal, ns int64) {
	if last := p.usedAt.Load(); isLaterHour(last, ns) && p.usedAt.CompareAndSwap(last, ns) {
		u.record(p.KeyID, ns)
	}
}

// take removes up to n entries from u and returns them.
func (u *lastUses) take(n int) map[string]int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	out := map[string]int64{}
	for id, ns := range u.times {
		if len(out) == n {
			break
		}
		out[id] = ns
		delete(u.times, id)
	}
	return out
}

// isLaterHour reports whether the time ns falls in a later clock hour than the stored time. Both are in Unix
// nanoseconds. It also returns true if the stored time is more than two hours in the future, which means that
// it was recorded while the clocks were ahead.
func isLaterHour(last, ns int64) bool {
	return ns/int64(time.Hour) > last/int64(time.Hour) || last-ns > int64(2*time.Hour)
}

// lastUse returns when a credential was last used, in Unix nanoseconds, or 0 if it never was.
func lastUse(v *authz.ReservedView, id string) (ns int64, err error) {
	_, err = load(v, lastUseKey(id), &ns)
	return ns, err
}

// writeLastUses stores the collected times. Times that cannot be written are kept for the next call.
func (s *Service) writeLastUses(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastUseWait)
	defer cancel()
	for {
		used := s.uses.take(maxLastUses)
		if len(used) == 0 {
			return
		}
		if err := s.writeUses(ctx, used); err != nil {
			for id, ns := range used {
				s.uses.record(id, ns)
			}
			s.config.Log.Info("failed to record when credentials were last used; will retry", "error", err)
			return
		}
	}
}

// writeUses stores last-use times, indexed by credential ID, in one command.
func (s *Service) writeUses(ctx context.Context, used map[string]int64) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return err
	}
	c := s.systemChange(ctx, v)
	// These times are not important enough to be written when the store is full.
	c.write.IsMaintenance = false
	for id, ns := range used {
		last, err := lastUse(v, id)
		if err != nil {
			return err
		}
		// Skip deleted credentials. Nothing would ever remove their new last-use records.
		if _, found := v.Record(credentialKey(id)); found && isLaterHour(last, ns) {
			c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: credentialKey(id)})
			c.put(lastUseKey(id), ns)
		}
	}
	if len(c.write.Records) == 0 {
		return nil
	}
	_, err = c.commit(maintenanceCaller)
	return err
}
