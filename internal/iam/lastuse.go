package iam

import (
	"context"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
)

const (
	lastUsePeriod = time.Minute // between writes
	lastUseWait   = time.Second // for a write, also when the node stops
	maxLastUses   = 200         // written in one command
)

// lastUses collects when credentials were used. Every node writes what it has seen once a
// minute, and only the first use of a credential in an hour, so a time that is read later
// is less than an hour old. A node that crashes loses the uses of its last minute.
type lastUses struct {
	mu    sync.Mutex
	times map[string]int64 // by ID of the credential, Unix nanoseconds; guarded by mu
}

// record records that a credential was used at a time.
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

// noteCaller records that the API key of a caller was used. It costs a comparison, except
// once an hour.
func (u *lastUses) noteCaller(c *Caller, ns int64) {
	if last := c.usedAt.Load(); isLaterHour(last, ns) && c.usedAt.CompareAndSwap(last, ns) {
		u.record(c.KeyID, ns)
	}
}

// take removes up to n times and returns them.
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

func isLaterHour(last, ns int64) bool { return ns/int64(time.Hour) > last/int64(time.Hour) }

// lastUse returns when a credential was last used, 0 = never.
func lastUse(v *authz.ReservedView, id string) (ns int64, err error) {
	_, err = load(v, lastUseKey(id), &ns)
	return ns, err
}

// writeLastUses writes the collected times. What fails is tried again next time.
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
			s.config.Log.Info("cannot write when credentials were last used; will be tried again", "error", err)
			return
		}
	}
}

func (s *Service) writeUses(ctx context.Context, used map[string]int64) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return err
	}
	c := s.systemChange(ctx, v)
	c.write.Reserved = false
	for id, ns := range used {
		last, err := lastUse(v, id)
		if err != nil {
			return err
		}
		// A credential that has been deleted must not get a new record, which would stay forever.
		if _, found := v.Record(credentialKey(id)); found && isLaterHour(last, ns) {
			c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: credentialKey(id)})
			c.put(lastUseKey(id), ns)
		}
	}
	if len(c.write.Records) == 0 {
		return nil
	}
	_, err = s.tenant.Commit(ctx, maintenance, c.write)
	return err
}
