package opscmd

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/commitlog"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxHealthyLag is the number of revisions by which a healthy node may be behind.
const maxHealthyLag = 1000

// healthCriteria decides whether the status of a cluster is healthy.
type healthCriteria struct {
	// voters is the number of voters that the cluster must have, or 0 for any number.
	voters int
	// ignoredAlarms lists the causes of alarms that do not count as faults.
	ignoredAlarms []string
	// ignoresKeys allows the nodes to accept different keys.
	ignoresKeys bool
}

// validate returns an error if an ignored cause does not exist.
func (c healthCriteria) validate() error {
	for _, cause := range c.ignoredAlarms {
		if !slices.Contains(commitlog.AlarmCauses(), commitlog.AlarmCause(cause)) {
			return fmt.Errorf("--ignore-alarm: there is no cause %q; the causes are %v", cause, commitlog.AlarmCauses())
		}
	}
	return nil
}

// faults describes the members that do not answer, have alarms, or have accepted different keys for too long.
func (c healthCriteria) faults(r *pb.StatusResponse) []string {
	var faults []string
	for _, n := range r.GetNodes() {
		if n.GetProblem() != "" {
			faults = append(faults, fmt.Sprintf("node %s: %s", n.GetId(), problemText(n.GetProblem())))
		}
	}
	if r.GetState() == pb.NodeState_NODE_STATE_DISCONNECTED && len(faults) == 0 {
		faults = append(faults, fmt.Sprintf("node %s: %v", r.GetNodeId(), commitlog.ErrNoDatabase))
	}
	for _, a := range alarmsOf(r) {
		if !slices.Contains(c.ignoredAlarms, a.cause) {
			faults = append(faults, fmt.Sprintf("node %s has the alarm %s", a.node, cli.OneLine(a.cause)))
		}
	}
	if !c.ignoresKeys && keysDiffer(r.GetNodes(), keysGracePeriod) {
		faults = append(faults, keysProblem(r.GetNodes()))
	}
	return faults
}

// lateSyncs describes the syncs that are late.
func lateSyncs(r *pb.StatusResponse) []string {
	var late []string
	for _, s := range r.GetSyncs() {
		if s.GetLate() {
			late = append(late, fmt.Sprintf("the sync %s of tenant %s is late", s.GetName(), s.GetTenant()))
		}
	}
	return late
}

// problems returns the faults, followed by the first reason why the cluster has not settled yet. It
// returns nothing for a healthy cluster.
func (c healthCriteria) problems(r *pb.StatusResponse) []string {
	problems := c.faults(r)
	reason := c.whyUnsettled(r)
	if reason != "" {
		problems = append(problems, reason)
	}
	return problems
}

// whyUnsettled describes a state that is normal during a start or an election, or returns "" if there is none.
func (c healthCriteria) whyUnsettled(r *pb.StatusResponse) string {
	switch {
	case !r.GetReady():
		return fmt.Sprintf("node %s is not ready", r.GetNodeId())
	case r.GetLeaderId() == "" && !usesDatabase(r):
		return fmt.Sprintf("node %s has no leader", r.GetNodeId())
	}
	voters := 0
	for _, n := range r.GetNodes() {
		if n.GetVoter() || usesDatabase(r) {
			voters++
		}
		switch {
		case n.GetProblem() != "":
			// The node's state is unknown, and faults reports that.
		case !n.GetReady():
			return fmt.Sprintf("node %s is not ready", n.GetId())
		case n.GetState() == pb.NodeState_NODE_STATE_CANDIDATE:
			// A node stays ready after it has lost contact with the leader.
			return fmt.Sprintf("node %s has no leader", n.GetId())
		case n.GetLag() > maxHealthyLag:
			return fmt.Sprintf("node %s is %d revisions behind", n.GetId(), n.GetLag())
		}
	}
	if c.voters > 0 && voters != c.voters {
		if usesDatabase(r) {
			return fmt.Sprintf("the number of nodes is %d, not %d", voters, c.voters)
		}
		return fmt.Sprintf("the number of voters is %d, not %d", voters, c.voters)
	}
	// After the grace period, faults reports the difference.
	if !c.ignoresKeys && keysDiffer(r.GetNodes(), 0) && !keysDiffer(r.GetNodes(), keysGracePeriod) {
		return keysProblem(r.GetNodes())
	}
	return ""
}

// A nodeAlarm is an alarm with the ID of the node that has raised it.
type nodeAlarm struct{ node, cause, detail string }

// alarmsOf returns the alarms of all nodes in a status. The node that answered is not always in the
// list of nodes: the list may not have been requested, or the node may not be a member yet.
func alarmsOf(r *pb.StatusResponse) []nodeAlarm {
	var alarms []nodeAlarm
	add := func(node string, list []*pb.Alarm) {
		for _, a := range list {
			alarms = append(alarms, nodeAlarm{node: node, cause: a.GetCause(), detail: a.GetDetail()})
		}
	}
	isListed := slices.ContainsFunc(r.GetNodes(), func(n *pb.NodeStatus) bool { return n.GetId() == r.GetNodeId() })
	if !isListed {
		add(r.GetNodeId(), r.GetAlarms())
	}
	for _, n := range r.GetNodes() {
		add(n.GetId(), n.GetAlarms())
	}
	return alarms
}
