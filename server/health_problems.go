package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store/backup"
)

const (
	// keysGracePeriod is the time that an operator has to copy a changed keys file to all nodes.
	keysGracePeriod = time.Minute
	// largeTenant is the threshold for reporting that a tenant is nearly full, as a fraction of the limit on
	// tuple versions.
	largeTenant = 0.8
)

// A problemFinder computes the list of health problems. The cluster status, the readiness probe and the
// metrics all use this list. It is safe for concurrent use.
type problemFinder struct {
	node    backend
	service *authz.Service
	backup  BackupConfig
}

// problems implements native.Config.Problems.
func (f *problemFinder) problems(ctx context.Context, nodes []commitlog.NodeStatus) []commitlog.Problem {
	own := f.node.Health().NodeStatus()
	isServing := f.service.Serving()
	var others []commitlog.Problem
	for _, n := range nodes {
		if n.ID == own.ID {
			own.Lag = n.Lag
		} else {
			others = append(others, n.Problems(n.LastContact > authz.DefaultMaxStaleness)...)
		}
	}
	list := slices.Concat(f.ownProblems(own, isServing), others, keyProblems(nodes))
	list = slices.DeleteFunc(list, func(p commitlog.Problem) bool { return p.Tenant != "" && !authz.PrivilegesOf(ctx).MayUse(p.Tenant) })
	// Skip these checks on a stale node, where every backup and sync would look overdue.
	if isServing {
		list = append(list, f.backupProblems()...)
	}
	if isServing && nodes != nil {
		list = append(list, f.tenantProblems(ctx)...)
	}
	return list
}

// ownProblems returns this node's problems, based on its status and on what its backend reports.
func (f *problemFinder) ownProblems(own commitlog.NodeStatus, isServing bool) []commitlog.Problem {
	list := own.Problems(!isServing)
	isCatchingUp := func(p commitlog.Problem) bool { return p.Cause == commitlog.ProblemCatchingUp }
	if i, err := slices.IndexFunc(list, isCatchingUp), f.node.JoinError(); i >= 0 && err != nil {
		list[i].Detail = fmt.Sprintf("The node is waiting for its cluster: %v.", err)
	}
	return append(list, f.node.problems()...)
}

// stoppingCauses lists the problem causes that can keep a node from serving requests.
var stoppingCauses = []commitlog.Cause{
	commitlog.AlarmClockSkew, commitlog.AlarmDiskFull, commitlog.AlarmDiskSlow,
	commitlog.ProblemCatchingUp, commitlog.ProblemDataStale, commitlog.ProblemNoLeader,
	commitlog.ProblemDatabaseUnavailable, commitlog.ProblemEdgeTenantUnavailable,
}

// whyNotReady returns one line for each problem that keeps this node from serving requests, or "" if it is
// serving.
func (f *problemFinder) whyNotReady() string {
	if f.service.Serving() {
		return ""
	}
	var lines []string
	for _, p := range f.ownProblems(f.node.Health().NodeStatus(), false) {
		if slices.Contains(stoppingCauses, p.Cause) {
			lines = append(lines, fmt.Sprintf("%s: %s", p.Cause, p.Detail))
		}
	}
	return strings.Join(lines, "\n")
}

// keyProblems returns a problem if the nodes accept different keys. The problem is only a warning during
// keysGracePeriod, while a new keys file may still be rolling out.
func keyProblems(nodes []commitlog.NodeStatus) []commitlog.Problem {
	var groups []string
	positions := map[string]int{}
	settled := map[string]bool{}
	for _, n := range nodes {
		switch i, isKnown := positions[n.Keys.Digest]; {
		case n.Keys.Digest == "":
			continue
		case isKnown:
			groups[i] += ", " + n.ID
		default:
			positions[n.Keys.Digest] = len(groups)
			groups = append(groups, n.ID)
		}
		if n.Keys.Age >= keysGracePeriod {
			settled[n.Keys.Digest] = true
		}
	}
	if len(groups) < 2 {
		return nil
	}
	p := commitlog.NewProblem(commitlog.ProblemKeysMismatch, "", "The nodes accept different keys (%s), so a revoked key may still work. "+
		"Compare their keys files, and copy the right one to all nodes.", strings.Join(groups, " versus "))
	if len(settled) < 2 {
		p.Severity = commitlog.Warning
	}
	return []commitlog.Problem{p}
}

// backupProblems reports scheduled backups that have failed or are overdue. It returns nil if this node has
// no backup schedule.
func (f *problemFinder) backupProblems() (list []commitlog.Problem) {
	if f.backup.To == "" {
		return nil
	}
	state := backup.ParseState(f.node.BackupRecord())
	if state.IsFailing() {
		list = append(list, commitlog.NewProblem(commitlog.ProblemBackupFailed, "",
			"The last scheduled backup has failed. See the log of the node that ran it."))
	}
	since := state.Time
	format := "The newest backup is %v old."
	if state.Archive == "" {
		since = state.FirstAttempt
		format = "No scheduled backup has succeeded since the first attempt, %v ago."
	}
	if age := f.node.Clock().Now().Sub(since); !since.IsZero() && age > 2*f.backup.Interval {
		list = append(list, commitlog.NewProblem(commitlog.ProblemBackupOverdue, "", format, age.Round(time.Minute)))
	}
	return list
}

// tenantProblems returns the problems of the tenants in this node's memory. It omits tenants that the caller
// in ctx may not access.
func (f *problemFinder) tenantProblems(ctx context.Context) (list []commitlog.Problem) {
	add := func(cause commitlog.Cause, tenant, format string, args ...any) {
		p := commitlog.NewProblem(cause, "", format, args...)
		p.Tenant = tenant
		list = append(list, p)
	}
	if fullest := f.node.Stats().Fullest; fullest.Share > largeTenant && authz.PrivilegesOf(ctx).MayUse(fullest.Tenant) {
		add(commitlog.ProblemTenantNearTupleLimit, fullest.Tenant, "The tenant %q has reached %.0f %% of the tuple version limit.", fullest.Tenant, 100*fullest.Share)
	}
	for _, s := range f.service.OldestSyncs(ctx) {
		switch {
		case s.IsLagging():
			add(commitlog.ProblemSyncLagging, s.Tenant, "The sync %q of the tenant %q is late, so revocations may not reach pemba.", s.Name, s.Tenant)
		case len(s.Faults) > 0:
			add(commitlog.ProblemSyncFaulty, s.Tenant, `The sync %q of the tenant %q has faults, which "pemba sync list" shows.`, s.Name, s.Tenant)
		}
	}
	return list
}
