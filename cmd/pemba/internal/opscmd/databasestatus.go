package opscmd

import (
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// usesDatabase reports whether a status comes from a node that uses a database instead of Raft.
func usesDatabase(r *pb.StatusResponse) bool {
	return r.GetState() == pb.NodeState_NODE_STATE_CONNECTED || r.GetState() == pb.NodeState_NODE_STATE_DISCONNECTED
}

// writeDatabaseStatus works like writeStatus for a node that uses a database.
func writeDatabaseStatus(out io.Writer, r *pb.StatusResponse) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	database := "available"
	if r.GetState() == pb.NodeState_NODE_STATE_DISCONNECTED {
		database = "not available"
	}
	fmt.Fprintf(w, "node\t%s (pemba %s)\n", r.GetNodeId(), r.GetVersion())
	fmt.Fprintf(w, "database\t%s, %s\n", database, contactText(r.GetLastContact().AsDuration()))
	fmt.Fprintf(w, "cluster\t%s, incarnation %d\n", r.GetClusterId(), r.GetIncarnation())
	if r.GetLevelHeld() {
		fmt.Fprintf(w, "level\t%s\n", heldText(r.GetLevel()))
	}
	fmt.Fprintf(w, "memory\t%s of %s\n", cli.BytesText(r.GetMemoryUsedBytes()), cli.BytesText(r.GetMemoryLimitBytes()))
	for _, n := range r.GetNodes() {
		fmt.Fprintf(w, "running\t%s\n", runningNodeText(r, n))
	}
	writeSyncs(w, r)
	writeProblems(w, r)
	return w.Flush()
}

// runningNodeText describes a node of the status r in one line.
func runningNodeText(r *pb.StatusResponse, n *pb.NodeStatus) string {
	text := n.GetId()
	if n.GetClientAddress() != "" {
		text += ", clients at " + n.GetClientAddress()
	}
	if n.GetProblem() != "" {
		return text + ": " + problemText(n.GetProblem())
	}
	if !n.GetReady() {
		text += ", not ready"
	}
	if limit := n.GetMemoryLimitBytes(); limit > 0 {
		text += fmt.Sprintf(", %d %% of %s", 100*n.GetMemoryUsedBytes()/limit, cli.BytesText(limit))
	}
	if depthsDiffer(r.GetNodes()) {
		text += fmt.Sprintf(", --max-depth %d", n.GetMaxDepth())
	}
	if n.GetVersion() != r.GetVersion() {
		text += ", pemba " + n.GetVersion()
	}
	return text
}
