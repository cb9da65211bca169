package authz

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// now returns the node's time in Unix nanoseconds, even if its clock is wrong. Decisions use readClock instead.
func (s *Service) now() int64 {
	if s.opts.Now != nil {
		return s.opts.Now()
	}
	return s.own.Clock().Read().Time()
}

// readClock returns the time at which to evaluate expiries, together with the time watermark. Irreversible
// actions, such as deleting expired tuples, must be based on the watermark. readClock fails if the node's
// clock may be wrong. Call it after taking the view.
func (l *openLog) readClock(ctx context.Context) (clock.Reading, error) {
	applied := l.Store().Watermark()
	if l.service.opts.Now != nil {
		applied.Time = max(l.service.opts.Now(), applied.Time)
		return clock.Reading{Wall: applied.Time, Watermark: applied}, nil
	}
	now, err := l.Clock().Verified(ctx)
	if err != nil {
		return now, nodeError(err)
	}
	// The store's watermark may be newer, because the clock learns of a command only after the store has
	// applied it.
	if applied.Replaces(now.Watermark) {
		now.Watermark = applied
	}
	return now, nil
}

// requireBansInEffect rejects a ban that would expire immediately, although its expiry is still in the future
// by the wall clock. This can happen when the cluster's time watermark is ahead of the wall clock. The writer
// would wrongly believe that the ban is in effect.
func (l *openLog) requireBansInEffect(ctx context.Context, g *graph.Graph, updates []Update) error {
	expires := func(u Update) bool { return u.Op != Delete && !u.Tuple.ExpireTime.IsZero() }
	if !slices.ContainsFunc(updates, expires) {
		return nil
	}

	now, err := l.readClock(ctx)
	if err != nil {
		return err
	}
	for i, u := range updates {
		at := u.Tuple.ExpireTime.UnixNano()
		if !expires(u) || at <= now.Wall || at > now.Time() || g.Dependencies().Step(changeOf(u)) == schema.StepGrant {
			continue
		}

		key := u.Tuple.Key().String()
		return &Error{
			Reason: apierr.InvalidState,
			Detail: apierr.Case("tuple_already_expired"),
			Field:  fmt.Sprintf("updates[%d].tuple.expires", i),
			Value:  key,
			Message: fmt.Sprintf("%s would have no effect, because the cluster's time is %v ahead of its clocks, at %s",
				truncate(key), now.Ahead().Round(time.Second), unixnano.Format(now.Time())),
			Fix: `write the tuple with a later expiry or without one, and let an operator run "pemba cluster status"`,
		}
	}
	return nil
}

// Time returns the time at which the node currently evaluates expiries. It fails if the node's clock may be
// wrong.
func (s *Service) Time(ctx context.Context) (time.Time, error) {
	now, err := s.own.readClock(ctx)
	return time.Unix(0, now.Time()), err
}

// Watermark returns a time that the cluster has certainly reached, in Unix nanoseconds. It is never after
// ev.Time. Use it instead of ev.Time for irreversible actions, such as deleting expired data.
func (ev *Evaluator) Watermark() int64 { return ev.watermark.Time }

// TimeResets returns how often an operator has reset the cluster's time. A credential records this number
// when it is issued, and becomes invalid when the number increases.
func (ev *Evaluator) TimeResets() uint32 { return ev.watermark.Resets }

// An ExpiryCounter counts a reserved tenant's records that expired in the interval (since, until], in Unix
// nanoseconds. Its first argument iterates over the tenant's records with a given key prefix. The result has
// one element for each kind of record that was found, with the Tenant field left empty.
type ExpiryCounter func(records func(prefix string) iter.Seq2[string, []byte], since, until int64) ([]RevivedItems, error)

// OnTimeReset registers a function that counts the tenant's expired records that a time reset would make
// valid again. PlanTimeReset calls the function. OnTimeReset must be called before the service is used.
func (rt *ReservedTenant) OnTimeReset(count ExpiryCounter) { rt.countExpired = count }

// maxRevived limits how many tuples PlanTimeReset counts per tenant.
const maxRevived = 100_000

// A TimeReset describes what would happen if the cluster's time watermark were lowered to the wall clock.
type TimeReset struct {
	// Time is the time at which the node currently evaluates expiries.
	Time time.Time
	// WatermarkOffset is how far the watermark is ahead of the wall clock. If it is 0, there is nothing to reset.
	WatermarkOffset time.Duration
	// Revived lists the expired items that the reset would make valid again, ordered by tenant.
	Revived []RevivedItems
	// Unexamined counts the tenants that Revived does not cover, because they are not in this node's memory.
	Unexamined int
}

// RevivedItems counts the expired items of one kind, in one tenant, that resetting the cluster's time would
// make valid again.
type RevivedItems struct {
	Tenant string
	// Description names the kind of item in the plural, such as "tuples of document#viewer" or "API keys".
	Description string
	Count       int
	// IsPartial is true if counting stopped early, so that there may be more than Count.
	IsPartial bool
}

// PlanTimeReset returns what ResetTime would do. It changes nothing, and loads no tenant.
func (s *Service) PlanTimeReset(ctx context.Context) (TimeReset, error) {
	if err := s.own.catchUp(ctx); err != nil {
		return TimeReset{}, err
	}
	now, err := s.own.readClock(ctx)
	if err != nil {
		return TimeReset{}, err
	}

	since, until := now.Wall, now.Time()
	plan := TimeReset{Time: time.Unix(0, until)}
	if now.Ahead() <= clock.Tolerance {
		return plan, nil
	}
	plan.WatermarkOffset = now.Ahead()

	for tenant, err := range s.allTenants(ctx, "", maxListed) {
		switch {
		case err != nil:
			return TimeReset{}, err
		case ctx.Err() != nil:
			return TimeReset{}, contextError(context.Cause(ctx))
		}

		holder := s.peek(tenant.Name)
		if _, isLoaded := holder.log.Store().Tenant(tenant.Name); !isLoaded {
			plan.Unexamined++
			continue
		}

		revived, err := holder.revivedIn(since, until)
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

// revivedIn counts the tenant's tuples and records that expired in the interval (since, until].
func (tn *Tenant) revivedIn(since, until int64) ([]RevivedItems, error) {
	keys := tn.log.Store().ExpiredBetween(tn.name.stored, since, until, maxRevived)
	counts := map[string]int{}
	for _, k := range keys {
		counts[k.Object.Type+"#"+k.Relation]++
	}

	var revived []RevivedItems
	for _, relation := range slices.Sorted(maps.Keys(counts)) {
		revived = append(revived, RevivedItems{Description: "tuples of " + relation, Count: counts[relation], IsPartial: len(keys) == maxRevived})
	}

	rt := tn.service.reservedTenant(tn.name.stored)
	if rt == nil || rt.countExpired == nil {
		return revived, nil
	}
	v, err := tn.log.Store().View(tn.name.stored, 0)
	if err != nil {
		return nil, tn.viewError(err)
	}
	records, err := rt.countExpired(v.Records, since, until)
	return append(revived, records...), err
}

// ResetTime lowers the cluster's time watermark to the wall clock, and records that in the audit trail. This
// invalidates all IAM tokens and logins.
//
// The last argument is the TimeReset.WatermarkOffset that the operator has confirmed. ResetTime fails without
// changing anything if the offset has since grown, or has dropped to zero.
func (s *Service) ResetTime(ctx context.Context, by Caller, confirmed time.Duration) error {
	if err := s.own.catchUp(ctx); err != nil {
		return err
	}
	now, err := s.own.readClock(ctx)
	if err != nil {
		return err
	}
	if now.Ahead() <= clock.Tolerance || now.Ahead()-clock.Tolerance > confirmed {
		return &Error{
			Reason:  apierr.InvalidState,
			Fix:     `run "pemba cluster reset-time" again`,
			Message: fmt.Sprintf("the watermark is now %v ahead of the clock, not %v", now.Ahead().Round(time.Second), confirmed.Round(time.Second)),
		}
	}

	out, err := s.cluster.Propose(ctx, store.Command{
		Kind:      store.KindResetTime,
		Actor:     by.Name,
		Address:   by.Address,
		Reason:    by.Reason,
		Time:      now.Wall,
		Watermark: store.Watermark{Resets: now.Watermark.Resets + 1, Time: now.Wall},
	})
	if err := errors.Join(err, out.Err()); err != nil {
		return OperationError(err)
	}
	if err := s.cluster.Wait(ctx, out.Revision); err != nil {
		return OperationError(err)
	}
	return nil
}
