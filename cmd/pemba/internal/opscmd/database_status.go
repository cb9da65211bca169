package opscmd

import (
	"fmt"
	"io"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// usesDatabase reports whether a status comes from a node that uses a database instead of Raft.
func usesDatabase(r *pb.GetStatusResponse) bool {
	return r.GetState() == pb.NodeState_NODE_STATE_CONNECTED || r.GetState() == pb.NodeState_NODE_STATE_DISCONNECTED
}

// writeDatabaseStatus works like writeStatus for a node that uses a database.
func writeDatabaseStatus(out io.Writer, r *pb.GetStatusResponse) error {
	var table cli.Table
	database := cli.Good.Text("available")
	if r.GetState() == pb.NodeState_NODE_STATE_DISCONNECTED {
		database = cli.Bad.Text("not available")
	}
	table.Add("node", fmt.Sprintf("%s (pemba %s)", r.GetNodeId(), r.GetVersion()))
	table.Add("database", cli.Join(database, ", ", contactText(r.GetLastContactAge().AsDuration())))
	table.Add("cluster", fmt.Sprintf("%s, incarnation %d", r.GetClusterId(), r.GetIncarnation()))
	if r.GetFeatureLevelHeld() {
		table.Add("level", heldText(r.GetFeatureLevel()))
	}
	table.Add("memory", fmt.Sprintf("%s of %s", numfmt.Bytes(r.GetMemoryUsedBytes()), numfmt.Bytes(r.GetMemoryLimitBytes())))
	for _, n := range r.GetNodes() {
		table.Add("running", nodeStyle(n).Text(runningNodeText(r, n)))
	}
	addSyncs(&table, r)
	addProblems(&table, r)
	return table.Print(out)
}

// runningNodeText describes the node n in one line. r is the cluster status that lists n.
func runningNodeText(r *pb.GetStatusResponse, n *pb.NodeStatus) string {
	text := n.GetId()
	if n.GetClientAddress() != "" {
		text += ", clients at " + n.GetClientAddress()
	}
	if !n.GetReachable() {
		return text + ": " + problemText(n.GetErrorMessage())
	}
	if !n.GetReady() {
		text += ", not ready"
	}
	if limit := n.GetMemoryLimitBytes(); limit > 0 {
		text += fmt.Sprintf(", %d %% of %s", 100*n.GetMemoryUsedBytes()/limit, numfmt.Bytes(limit))
	}
	if depthsDiffer(r.GetNodes()) {
		text += fmt.Sprintf(", --max-depth %d", n.GetMaxDepth())
	}
	if n.GetVersion() != r.GetVersion() {
		text += ", pemba " + n.GetVersion()
	}
	return text
}
