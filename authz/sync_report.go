package authz

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/store"
)

const (
	// SyncLagThreshold is the age above which a sync counts as lagging.
	SyncLagThreshold = time.Minute
	// A sync's report keeps at most maxSyncFaults error messages, each truncated to maxSyncFaultBytes.
	maxSyncFaults     = 20
	maxSyncFaultBytes = 500
	// maxOldestSyncs limits how many syncs OldestSyncs returns, which bounds the number of time series in the
	// sync metrics.
	maxOldestSyncs = 100
)

// SyncHealth describes how far a sync lags behind its database, and why.
type SyncHealth struct {
	// Age is the time since pemba was last known to have all of the database's changes. Until the first full
	// sync is complete, it counts from the first registration.
	Age time.Duration
	// Faults holds messages that describe the sync's current problems.
	Faults []string
}

// IsLagging reports whether the sync needs attention, because revocations may be missing.
func (h SyncHealth) IsLagging() bool { return h.Age > SyncLagThreshold }

// A syncReport is a sync's last progress report, as stored in JSON. Its times are Unix nanoseconds.
type syncReport struct {
	// CompleteAt is the time up to which all changes have been synced. It must stay the first field, because
	// completeAtIn relies on that.
	CompleteAt int64    `json:"complete_at"`
	ReportedAt int64    `json:"reported_at"`
	Faults     []string `json:"faults,omitempty"`
}

func reportKey(name string) string { return store.SyncReportPrefix + name }

// reportIn returns the last report of the named sync. If there is none, it returns the zero value, which
// makes the sync count as lagging.
func reportIn(v store.View, name string) (report syncReport) {
	value, _, _ := v.Record(reportKey(name))
	if json.Unmarshal(value, &report) != nil {
		return syncReport{}
	}
	return report
}

// completeAtIn returns reportIn(v, name).CompleteAt without decoding the JSON, so it is fast enough to call
// for every query.
func completeAtIn(v store.View, name string) int64 {
	value, _, _ := v.Record(reportKey(name))
	number, _, _ := bytes.Cut(bytes.TrimPrefix(value, []byte(`{"complete_at":`)), []byte{','})
	completeAt, _ := strconv.ParseInt(string(number), 10, 64) // 0 if there is no report
	return completeAt
}

func (r syncReport) update(name string) store.RecordUpdate {
	value, _ := json.Marshal(r) // Numbers and strings cannot fail.
	return store.RecordUpdate{Key: reportKey(name), Value: value}
}

// healthOf returns the health of a sync in v at the time now.
func healthOf(v store.View, name string, entry Sync, now int64) SyncHealth {
	if len(entry.Shapes) == 0 {
		return SyncHealth{}
	}
	report := reportIn(v, name)
	// Use the absolute value, because a time far in the future comes from a wrong clock and must not count as
	// up to date.
	h := SyncHealth{Age: time.Duration(now - report.CompleteAt).Abs(), Faults: report.Faults}
	switch silence := time.Duration(now - report.ReportedAt); {
	case entry.IsReleased:
		h.Faults = []string{"the sync has been released"}
	case silence > SyncLagThreshold/2:
		h.Faults = slices.Insert(h.Faults, 0, fmt.Sprintf("no follower has reported for %v", silence.Round(time.Second)))
	}
	return h
}

// Report records a sync's progress: pemba has every change that the sync's database committed before
// completeAt. If completeAt is zero, the previously reported time is kept. faults describes the sync's
// current problems. fence must be the fence of the sync's last write or registration.
func (s Syncs) Report(ctx context.Context, by Caller, fence SyncFence, completeAt time.Time, faults []string) error {
	tn := s.tenant
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return err
	}
	if fence.Registration == "" || fenceIn(v, fence.Name) != fence {
		return fencedError(fence.Name)
	}

	report := syncReport{CompleteAt: reportIn(v, fence.Name).CompleteAt, ReportedAt: tn.service.now()}
	if completeAt.After(time.Unix(0, report.ReportedAt)) {
		report.CompleteAt = report.ReportedAt
	} else if completeAt.Unix() > 0 {
		report.CompleteAt = completeAt.UnixNano()
	}
	for _, fault := range faults[:min(len(faults), maxSyncFaults)] {
		report.Faults = append(report.Faults, strings.ToValidUTF8(fault[:min(len(fault), maxSyncFaultBytes)], ""))
	}

	c := store.Command{
		Kind:          store.KindWrite,
		Tenant:        v.Tenant(),
		Incarnation:   v.Incarnation(),
		Actor:         by.Name,
		Address:       by.Address,
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: fenceKey(fence.Name), Value: fence.value()}},
		Records:       []store.RecordUpdate{report.update(fence.Name)},
		// Count as a revocation, so that a sync can still report its problems when the store is full.
		Revokes: true,
	}

	out, err := tn.log.replicate(ctx, c)
	switch {
	case err != nil:
		return proposeError(err)
	case out.Code == store.OK:
		return nil
	case out.Code == store.CodePrecondition:
		return fencedError(fence.Name)
	}
	return outcomeError(out, &c)
}

// A TenantSync is the health of one sync of some tenant.
type TenantSync struct {
	Tenant, Name string
	SyncHealth
}

// OldestSyncs returns up to 100 syncs that manage shapes, the most lagging first. It covers only the tenants
// that are in this node's memory and that the caller may use. It does not catch up, so a partitioned node
// overstates the ages.
func (s *Service) OldestSyncs(ctx context.Context) []TenantSync {
	var syncs []TenantSync
	privileges := PrivilegesOf(ctx)
	now := s.now()
	for log := range s.opts.Directory.Loaded() {
		for _, tenant := range log.Store().Tenants() {
			v, err := log.Store().View(tenant.Name, 0)
			if err != nil || tenantname.Name(tenant.Name).IsReserved() || !privileges.MayUse(tenant.Name) {
				continue
			}

			table, _ := syncsOf(v) // requests that use these syncs report the error
			for name, entry := range table {
				if len(entry.Shapes) > 0 {
					syncs = append(syncs, TenantSync{tenant.Name, name, healthOf(v, name, entry, now)})
				}
			}
		}
	}

	slices.SortFunc(syncs, func(a, b TenantSync) int { return cmp.Compare(b.Age, a.Age) })
	return syncs[:min(len(syncs), maxOldestSyncs)]
}
