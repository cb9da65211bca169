package commitlog

import (
	"fmt"
	"time"
)

// A healthy node is at most maxLag revisions behind, and its data is at most MaxHealthyAge old.
const (
	maxLag        = 1000
	MaxHealthyAge = 5 * time.Second
)

// NewProblem returns a Problem for the given node. An empty node ID means the whole cluster.
func NewProblem(cause Cause, node, format string, args ...any) Problem {
	return Problem{Kind: cause.Kind(), Node: node, Detail: fmt.Sprintf(format, args...)}
}

// NodeStatus converts h to a NodeStatus, so that a node can call NodeStatus.Problems on itself. It sets only
// the fields that Problems needs.
func (h Health) NodeStatus() NodeStatus {
	return NodeStatus{ID: h.NodeID, Voter: h.Voter, Ready: h.Ready, LastContact: h.LastContact, Alarms: h.Alarms}
}

// Problems returns the problems of one node. isStale is true if the node's data is too old to serve requests.
func (n NodeStatus) Problems(isStale bool) []Problem {
	var list []Problem
	add := func(cause Cause, format string, args ...any) {
		list = append(list, NewProblem(cause, n.ID, format, args...))
	}

	// Check whether an alarm explains why the node is not ready. If so, it would be misleading to report that
	// the node is catching up.
	isExplained := false
	for _, a := range n.Alarms {
		list = append(list, a.problem(n.ID))
		isExplained = isExplained || a.Cause == AlarmClockSkew || a.Cause == AlarmDiskFull
	}

	switch {
	case n.Problem != "" && n.Voter:
		add(ProblemVoterUnreachable, "The voter is not responding. Start it or replace it before another one fails.")
	case n.Problem != "":
		add(ProblemNodeUnreachable, "The node is not responding.")
	case !n.Ready && isExplained:
		// An alarm already reports the cause.
	case !n.Ready:
		p := NewProblem(ProblemCatchingUp, n.ID, "The node is catching up.")
		if !n.Voter {
			// This is only a warning, because a nonvoter does not affect the quorum. New members are
			// nonvoters until they have caught up.
			p.Severity = Warning
		}
		list = append(list, p)
	case isStale:
		add(ProblemDataStale, "The node has not been up to date for %v, so it is not ready.", n.LastContact.Round(time.Second))
	case n.Lag > maxLag:
		add(ProblemLagging, "The node is %d revisions behind.", n.Lag)
	case n.LastContact > MaxHealthyAge:
		add(ProblemLagging, "The node has not been up to date for %v.", n.LastContact.Round(time.Second))
	case n.State == "Candidate":
		// A node that has lost contact with the leader still reports that it is ready.
		add(ProblemLagging, "The node is not following a leader.")
	}
	return list
}

// problem converts a to a Problem for the given node.
func (a Alarm) problem(node string) Problem {
	if a.Tenant == "" {
		return NewProblem(a.Cause, node, "%s", a.Detail)
	}
	p := NewProblem(a.Cause, node, "The tenant %q is affected. %s", a.Tenant, a.Detail)
	p.Tenant = a.Tenant
	p.BlocksRestarts = false
	return p
}
