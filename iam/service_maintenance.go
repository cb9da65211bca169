package iam

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	maintenancePeriod = 2 * time.Second
	// expiryLagHours is the minimum number of hours that expired records are kept, to
	// allow for clock differences between nodes.
	expiryLagHours = 1
	// maxHours limits how many hourly expiry buckets one command examines.
	maxHours = 1_000
	// maxExpired limits the records that one command deletes.
	maxExpired = 200
)

// maintenanceRecord stores the progress of background maintenance.
type maintenanceRecord struct {
	// Hour is the last expiry bucket that has been emptied, in hours since 1970.
	Hour int64 `json:"hour"`
}

const maintenanceKey = "janitor"

// RunMaintenance runs background maintenance until ctx ends. It must be called on every node.
//
// The leader runs deletions that are due, deletes expired records and old operations, retires signing
// keys and updates the role catalog. Every node stores when credentials were last used, and compiles
// a changed schema before a request needs it.
func (s *Service) RunMaintenance(ctx context.Context) {
	var workers sync.WaitGroup
	workers.Go(func() { s.tenant.Follow(ctx) })
	defer workers.Wait()

	tick := time.NewTicker(maintenancePeriod)
	defer tick.Stop()

	lastUsesWritten := time.Now()
	var operationsCleaned time.Time
	// An error that repeats is logged only once a minute.
	var lastError string
	var lastLogged time.Time

	for {
		select {
		case <-ctx.Done():
			s.writeLastUses(context.WithoutCancel(ctx))
			return
		case <-tick.C:
		}

		if time.Since(lastUsesWritten) >= lastUsePeriod {
			lastUsesWritten = time.Now()
			s.writeLastUses(ctx)
		}

		var err error
		if s.lacksSigningKey(ctx) {
			// Complete any restore that happened while the nodes were running. Nobody can sign in until the
			// restore has created a new signing key, so do not wait for the leader.
			err = s.CompleteRestore(ctx)
		} else if s.tenant.IsLeader() {
			err = s.maintain(ctx)
			if time.Since(operationsCleaned) >= operationCleanupPeriod {
				operationsCleaned = time.Now()
				err = errors.Join(err, s.deleteOldOperations(ctx))
			}
		}

		if err == nil || ctx.Err() != nil {
			continue
		}
		if err.Error() == lastError && time.Since(lastLogged) < time.Minute {
			continue
		}
		lastError = err.Error()
		lastLogged = time.Now()
		s.config.Log.Warn("IAM maintenance failed and will be retried", "error", err)
	}
}

// lastExpiredHour returns the last expiry bucket whose records may be deleted at the time ns. The time is
// in Unix nanoseconds, and the result is in hours since 1970.
func lastExpiredHour(ns int64) int64 { return ns/int64(time.Hour) - expiryLagHours }

// maintain does all maintenance that is due. An error in one part does not stop the
// others.
func (s *Service) maintain(ctx context.Context) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if hasReason(err, apierr.IAMNotInitialized) {
		return nil
	}
	if err != nil {
		return err
	}
	var errs []error
	for t := range v.Tuples(entriesOf(deletionsObject)) {
		var d deletion
		if found, err := load(v, t.Subject.ID, &d); err != nil || !found || !d.isDue(v.Watermark()) {
			errs = append(errs, err)
			continue
		}
		errs = append(errs, s.runJob(ctx, t.Subject.ID))
	}
	for more := true; more && err == nil; {
		more, err = s.deleteExpired(ctx)
	}
	errs = append(errs, err)
	errs = append(errs, s.retireKeys(ctx))
	errs = append(errs, s.updateCatalog(ctx))
	return errors.Join(errs...)
}

// deleteExpired deletes one command's worth of expired records and reports whether there
// may be more.
func (s *Service) deleteExpired(ctx context.Context) (more bool, err error) {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return false, err
	}
	c := s.systemChange(ctx, v)
	var progress maintenanceRecord
	if _, err := c.load(maintenanceKey, &progress); err != nil {
		return false, err
	}

	upTo := lastExpiredHour(v.Watermark())
	// If the cluster's time has been set back, buckets that were already emptied can fill again, so rewind
	// the progress.
	isAhead := progress.Hour > lastExpiredHour(v.Time)
	if isAhead {
		progress.Hour = upTo
	}

	begin := progress.Hour
	w := newCascade(c)
	for progress.Hour < min(upTo, begin+maxHours) && !w.isFull() {
		gone, err := w.deleteHour(progress.Hour + 1)
		if err != nil {
			return false, err
		}
		if !gone {
			break
		}
		progress.Hour++
	}

	// If nothing has expired, store the progress only once a day, so that an idle cluster
	// rarely writes.
	if len(c.write.Updates) == 0 && progress.Hour < begin+24 && !isAhead {
		return false, nil
	}

	c.put(maintenanceKey, progress)
	_, err = c.commit(maintenanceCaller)
	if isConflict(err) {
		return true, nil
	}
	return progress.Hour < upTo, err
}

// deleteHour deletes the records in one hourly expiry bucket, as many as one command can hold. It reports
// whether the bucket is now empty.
func (cs *cascade) deleteHour(hour int64) (gone bool, err error) {
	c := cs.c
	// Bucket n covers the times from hour n-1 to hour n.
	o := expiryBucket((hour - 1) * int64(time.Hour))
	for t := range c.view.Tuples(entriesOf(o)) {
		key := t.Subject.ID
		if len(c.write.Records) >= maxExpired || cs.isFull() {
			return false, nil
		}
		if slices.ContainsFunc(c.write.Records, func(r authz.RecordUpdate) bool { return r.Key == key }) {
			return false, nil // one command cannot change a record twice
		}
		done, err := cs.deleteExpired(key)
		if err != nil || !done {
			return false, err
		}
		cs.removed[t.Key()] = true
		c.remove(t)
	}
	return true, nil
}

// deleteExpired deletes an expired record and everything that belongs to it.
func (cs *cascade) deleteExpired(key string) (done bool, err error) {
	c := cs.c
	switch {
	case strings.HasPrefix(key, "operation/"):
		var op Operation
		found, err := c.load(key, &op)
		if err != nil || !found {
			return err == nil, err
		}
		if !op.Done {
			c.expire(key, operationTTL)
			return true, nil
		}
		if remaining := op.ModifiedAt + int64(operationTTL) - c.view.Watermark(); remaining > 0 {
			// The operation's lifetime counts from when it finished, which was after this expiry was
			// scheduled. Keep it for the remaining time.
			c.expire(key, time.Duration(remaining))
			return true, nil
		}
		if !cs.removeTuples(tuple.Filter{Type: operationType, ID: op.ID}, "") {
			return false, nil
		}

	case strings.HasPrefix(key, loginRecords):
		var l Login
		found, err := c.load(key, &l)
		if err != nil || !found {
			return err == nil, err
		}
		c.drop(lastUseKey(l.ID))
		c.remove(l.listEntry())

	case strings.HasPrefix(key, usedIDTokenRecords):
		// Fail the commit if a concurrent sign-in adds a token to the record.
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: key})

	case strings.HasPrefix(key, recheckPrefix):
		var remaining lateReferences
		found, err := c.load(key, &remaining)
		if err != nil || !found {
			return err == nil, err
		}
		if !cs.recheck(&remaining) {
			return false, nil
		}
	}

	c.drop(key)
	return true, nil
}

// recheck removes references that were added while their target was being deleted. It reports
// whether all of them fit into the command.
func (cs *cascade) recheck(late *lateReferences) (done bool) {
	c := cs.c
	if late.Resource != (Resource{}) {
		// The resource may have been registered again, because services choose their own IDs.
		if _, found := parentOf(c.view, late.Resource); found {
			return true
		}
		c.write.Require = append(c.write.Require, c.relationUnmodified(late.Resource.object(), parentRelation))
	}
	if late.Subject.Type == UserAccount || late.Subject.Type == FederatedUser {
		if _, found := c.view.Record(userKey(late.Subject.ID)); found {
			return true
		}
	}
	return cs.removeAll(late.Resource, late.Subject)
}

// expiringRecords lists the kinds of records that have a field "expiresAt" in Unix nanoseconds.
var expiringRecords = []struct{ kind, prefix string }{
	{"accounts", disabledKey("")},
	{"API keys", apiKeyKey("")},
	{"logins", loginRecords},
}

// countExpired counts the accounts, API keys and logins whose expiry time is in the range (since, until], in
// Unix nanoseconds. The counts are an upper bound on how many would become valid again if the cluster's time
// were set back. It implements authz.ExpiryCounter.
func countExpired(records func(prefix string) iter.Seq2[string, []byte], since, until int64) ([]authz.RevivedItems, error) {
	var counts []authz.RevivedItems
	for _, r := range expiringRecords {
		count := 0
		for key, value := range records(r.prefix) {
			var record struct {
				ExpiresAt int64 `json:"expiresAt"`
			}
			if err := json.Unmarshal(value, &record); err != nil {
				return nil, internalError("read the record "+key, err)
			}
			if since < record.ExpiresAt && record.ExpiresAt <= until {
				count++
			}
		}
		if count > 0 {
			counts = append(counts, authz.RevivedItems{Description: r.kind, Count: count})
		}
	}
	return counts, nil
}
