package authz

import (
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// now returns the cluster's time in Unix nanoseconds.
func (s *Service) now() int64 {
	if s.opts.Now != nil {
		return s.opts.Now()
	}
	return s.node.Now().UnixNano()
}

// timeOf returns the time at which questions at v are evaluated, which is the cluster's time. It is never
// before the newest applied command.
func (s *Service) timeOf(v store.View) int64 {
	if s.opts.Now != nil {
		return max(s.opts.Now(), v.Time())
	}
	return s.node.TimeOf(v)
}

// reliableTime returns the time by which to delete what has expired by now. It is earlier than now while a
// jump of the cluster's time may still be taken back.
func (s *Service) reliableTime(now int64) int64 { return min(now, s.node.ReliableTime()) }

// ReliableTime returns v.Time without the jumps that may still be taken back. Base every step that cannot
// be undone on this time.
func (v *ReservedView) ReliableTime() int64 { return v.service.reliableTime(v.Time) }

// TimeEpoch returns the number of corrections of the cluster's time before v.Time. A credential whose
// lifetime is computed from v.Time must record it, for IsVoid.
func (v *ReservedView) TimeEpoch() uint32 { return v.view.TimeEpoch() }

// IsVoid reports whether a credential was issued during a jump of the time that has been taken back. epoch
// and issuedAt are the TimeEpoch and the Time of the view at which it was issued.
func (v *ReservedView) IsVoid(epoch uint32, issuedAt int64) bool {
	if epoch >= v.TimeEpoch() {
		return false
	}
	clock, _ := v.service.node.Store().Clock()
	return clock.IsVoid(epoch, issuedAt)
}

// An ExpiryCounter counts the records that expired after since and by until, in Unix nanoseconds. records
// yields the keys and values of the tenant's records with a prefix. The result has one element for each
// kind of record that was found, with an empty Tenant.
type ExpiryCounter func(records func(prefix string) iter.Seq2[string, []byte], since, until int64) ([]Revived, error)

// OnTimeReset makes PlanTimeReset report the tenant's records with count. Call it before the service is used.
func (rt *ReservedTenant) OnTimeReset(count ExpiryCounter) { rt.countExpired = count }

// maxRevived limits the tuples of one tenant that PlanTimeReset counts.
const maxRevived = 100_000

// A TimeReset describes what would happen if the cluster's time were set back to the clocks that it follows.
type TimeReset struct {
	// Time is the cluster's time.
	Time time.Time
	// Ahead is how far Time is ahead of the clocks. If it is 0, there is nothing to reset.
	Ahead time.Duration
	// IsLate says that expired data may already have been deleted. All tokens and logins then become void.
	IsLate bool
	// Revived lists what counts as expired now and would be valid again, ordered by tenant.
	Revived []Revived
	// Unexamined counts the tenants that Revived does not cover, because they are not in this node's memory.
	Unexamined int
}

// Revived counts the things of one kind in one tenant that a reset of the time would make valid again.
type Revived struct {
	Tenant string
	// Kind is a noun in the plural, such as "tuples of document#viewer" or "API keys".
	Kind  string
	Count int
	// IsPartial says that there may be more than Count.
	IsPartial bool
}

// PlanTimeReset returns what ResetTime would do. It changes nothing, and loads no tenant.
func (s *Service) PlanTimeReset(ctx context.Context) (TimeReset, error) {
	if err := s.catchUp(ctx); err != nil {
		return TimeReset{}, err
	}
	ahead, err := s.cluster.TimeAhead(ctx)
	if err != nil {
		return TimeReset{}, operationError(err)
	}
	plan := TimeReset{Time: s.node.Now(), Ahead: ahead}
	if ahead == 0 {
		return plan, nil
	}
	until := plan.Time.UnixNano()
	since := until - int64(ahead)
	clock, _ := s.node.Store().Clock()
	plan.IsLate = clock.HasDeletedAfter(since) || s.node.ReliableTime() > since+int64(store.ClockTolerance)
	for tenant, err := range s.allTenants(ctx, "", maxListed) {
		switch {
		case err != nil:
			return TimeReset{}, err
		case ctx.Err() != nil:
			return TimeReset{}, contextError(context.Cause(ctx))
		}
		holder := s.peek(tenant.Name)
		if _, isLoaded := holder.node.Store().Tenant(tenant.Name); !isLoaded {
			plan.Unexamined++
			continue
		}
		revived, err := holder.revivedIn(tenant.Name, since, until)
		if err != nil {
			return TimeReset{}, err
		}
		for _, r := range revived {
			r.Tenant = tenant.Name
			plan.Revived = append(plan.Revived, r)
		}
	}
	return plan, nil
}

// revivedIn counts what expired in a tenant after since and by until.
func (s *Service) revivedIn(tenant string, since, until int64) ([]Revived, error) {
	keys := s.node.Store().ExpiredBetween(tenant, since, until, maxRevived)
	counts := map[string]int{}
	for _, k := range keys {
		counts[k.Object.Type+"#"+k.Relation]++
	}
	var revived []Revived
	for _, relation := range slices.Sorted(maps.Keys(counts)) {
		revived = append(revived, Revived{Kind: "tuples of " + relation, Count: counts[relation], IsPartial: len(keys) == maxRevived})
	}
	rt := s.reservedTenant(tenant)
	if rt == nil || rt.countExpired == nil {
		return revived, nil
	}
	v, err := s.node.Store().View(tenant, 0)
	if err != nil {
		return nil, s.viewError(err)
	}
	records, err := rt.countExpired(v.Records, since, until)
	return append(revived, records...), err
}

// ResetTime sets the cluster's time back to the clocks that it follows, and records that in the audit trail.
// confirmed is the TimeReset.Ahead that the operator has accepted. If it is no longer true, nothing changes.
func (s *Service) ResetTime(ctx context.Context, by Caller, confirmed time.Duration) error {
	if err := s.cluster.ResetTime(ctx, confirmed, by.Name, by.Address); err != nil {
		return operationError(err)
	}
	return nil
}
