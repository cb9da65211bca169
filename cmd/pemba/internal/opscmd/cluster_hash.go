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

// hashProblems returns the problems that "pemba cluster status --hash" reports: nodes that failed to compute
// a hash, and nodes of the same version whose hashes differ. It ignores nodes that are merely unreachable.
func hashProblems(nodes []*pb.NodeStatus) []string {
	var problems []string
	for _, n := range nodes {
		// Skip a node that is simply down, which has the same error for its hash and its status. A node that
		// exited because of a corrupt index is unreachable too, but its two errors differ.
		problem := problemText(n.GetHashErrorMessage())
		if n.GetHash() == "" && (n.GetReachable() || problem != problemText(n.GetErrorMessage())) {
			problems = append(problems, fmt.Sprintf("node %s has no hash: %s", n.GetId(), problem))
		}
	}
	versions := hashVersions(nodes)
	if len(versions) < 2 {
		// There is at most one known version, so compare all nodes. That includes nodes of unknown version,
		// which exited after reporting their hash.
		return append(problems, hashDifferences(nodes)...)
	}
	for _, version := range versions {
		same := slices.DeleteFunc(slices.Clone(nodes), func(n *pb.NodeStatus) bool { return n.GetVersion() != version })
		problems = append(problems, hashDifferences(same)...)
	}
	return problems
}

// hashVersions returns the distinct pemba versions among the nodes that reported a hash.
func hashVersions(nodes []*pb.NodeStatus) []string {
	var versions []string
	for _, n := range nodes {
		if n.GetHash() != "" && n.GetVersion() != "" && !slices.Contains(versions, n.GetVersion()) {
			versions = append(versions, n.GetVersion())
		}
	}
	return versions
}

// hashDifferences returns a message that lists the nodes by hash, or nil if all hashes are equal.
func hashDifferences(nodes []*pb.NodeStatus) []string {
	var hashes []string
	idsByHash := map[string][]string{}
	for _, n := range nodes {
		if n.GetHash() == "" {
			continue
		}
		if !slices.Contains(hashes, n.GetHash()) {
			hashes = append(hashes, n.GetHash())
		}
		idsByHash[n.GetHash()] = append(idsByHash[n.GetHash()], n.GetId())
	}
	if len(hashes) < 2 {
		return nil
	}
	groups := make([]string, len(hashes))
	for i, hash := range hashes {
		groups[i] = fmt.Sprintf("%.16s on %s", hash, strings.Join(idsByHash[hash], " and "))
	}
	return []string{"the hashes differ: " + strings.Join(groups, ", ") + " (a node that differs from a majority exits, and must be replaced)"}
}

// hashText formats a node's hash for its status line. It returns "" if the node has no hash.
func hashText(n *pb.NodeStatus) string {
	if n.GetHash() == "" {
		return ""
	}
	return fmt.Sprintf(", hash %.16s at %d", n.GetHash(), n.GetHashRevision())
}
