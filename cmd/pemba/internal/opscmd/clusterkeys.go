package opscmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// keysGracePeriod is the time that an operator has to copy a changed keys file to all nodes.
const keysGracePeriod = time.Minute

// keysDiffer reports whether two nodes accept different keys, and have both done so for at least minAge.
func keysDiffer(nodes []*pb.NodeStatus, minAge time.Duration) bool {
	settled := slices.DeleteFunc(slices.Clone(nodes), func(n *pb.NodeStatus) bool {
		return n.GetKeySet() == 0 || n.GetKeySetAge().AsDuration() < minAge
	})
	return slices.ContainsFunc(settled, func(n *pb.NodeStatus) bool { return n.GetKeySet() != settled[0].GetKeySet() })
}

// keysProblem names the groups of nodes that accept the same keys, and says what to do.
func keysProblem(nodes []*pb.NodeStatus) string {
	var groups []string
	positions := map[int32]int{}
	for _, n := range nodes {
		switch i, isKnown := positions[n.GetKeySet()]; {
		case n.GetKeySet() == 0:
			// The node has not reported its keys.
		case isKnown:
			groups[i] += ", " + n.GetId()
		default:
			positions[n.GetKeySet()] = len(groups)
			groups = append(groups, n.GetId())
		}
	}
	return fmt.Sprintf("the nodes accept different keys (%s), so a revoked key may still work: "+
		"compare their keys files, and copy the right one to all nodes", strings.Join(groups, " versus "))
}
