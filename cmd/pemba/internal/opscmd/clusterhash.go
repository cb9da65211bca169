package opscmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// hashTimeout is how long "pemba cluster status --hash" waits for the hashes, unless --timeout is set.
const hashTimeout = time.Hour

// hashFaults describes the nodes that have no hash although they answer, and the differences between
// the hashes of the others. It returns nothing if all nodes that answer have the same data.
func hashFaults(nodes []*pb.NodeStatus) []string {
	var faults, hashes []string
	idsByHash := map[string][]string{}
	for _, n := range nodes {
		if n.GetHash() == "" {
			if n.GetProblem() == "" {
				faults = append(faults, fmt.Sprintf("node %s has no hash: %s", n.GetId(), problemText(n.GetHashProblem())))
			}
			continue
		}
		if !slices.Contains(hashes, n.GetHash()) {
			hashes = append(hashes, n.GetHash())
		}
		idsByHash[n.GetHash()] = append(idsByHash[n.GetHash()], n.GetId())
	}
	if len(hashes) < 2 {
		return faults
	}
	groups := make([]string, len(hashes))
	for i, hash := range hashes {
		groups[i] = fmt.Sprintf("%.16s on %s", hash, strings.Join(idsByHash[hash], " and "))
	}
	return append(faults, "the hashes differ: "+strings.Join(groups, ", "))
}
