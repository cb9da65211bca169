package opscmd

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/commitlog"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// healthCriteria determines which cluster problems make a command fail. The nodes detect the problems, and
// the CLI only filters them.
type healthCriteria struct {
	// voters is the number of voters that the cluster must have, or 0 for any number.
	voters int
	// ignored lists the problem causes to ignore. It is the value of --ignore.
	ignored []string
}

// validate returns an error if c.ignored contains an unknown cause.
func (c healthCriteria) validate() error {
	var causes []string
	for _, kind := range commitlog.Kinds() {
		causes = append(causes, string(kind.Cause))
	}
	for _, cause := range c.ignored {
		if !slices.Contains(causes, cause) {
			return fmt.Errorf("--ignore: there is no cause %q; the causes are %v", cause, causes)
		}
	}
	return nil
}

// failures returns the names of the problems in r that are critical or that block restarts. It omits problems
// listed in --ignore.
func (c healthCriteria) failures(r *pb.GetStatusResponse) []string {
	return c.problemNames(r, func(p *pb.Problem) bool {
		return p.GetBlocksRestarts() || p.GetSeverity() == pb.Problem_SEVERITY_CRITICAL
	})
}

// obstacles returns the reasons why it is not yet safe to restart a node. A rolling restart waits until there
// are none.
func (c healthCriteria) obstacles(r *pb.GetStatusResponse) []string {
	obstacles := c.problemNames(r, (*pb.Problem).GetBlocksRestarts)
	what := "voters"
	count := 0
	if usesDatabase(r) {
		what = "nodes"
	}
	for _, n := range r.GetNodes() {
		if n.GetVoter() || usesDatabase(r) {
			count++
		}
		// An unready node does not always report catching_up. It may report a more specific problem instead,
		// which the user may have ignored. Check readiness directly to cover that case.
		if len(obstacles) == 0 && n.GetReachable() && !n.GetReady() && !slices.Contains(c.ignored, string(commitlog.ProblemCatchingUp)) {
			obstacles = append(obstacles, fmt.Sprintf("node %s is not ready", cli.OneLine(n.GetId())))
		}
	}
	if c.voters > 0 && count != c.voters {
		obstacles = append(obstacles, fmt.Sprintf("the number of %s is %d, not %d", what, count, c.voters))
	}
	return obstacles
}

// problemNames returns the names of the problems in r that satisfy the predicate. It omits problems listed in
// --ignore.
func (c healthCriteria) problemNames(r *pb.GetStatusResponse, counts func(*pb.Problem) bool) []string {
	var names []string
	for _, p := range r.GetProblems() {
		if counts(p) && !slices.Contains(c.ignored, p.GetCause()) {
			names = append(names, problemName(p))
		}
	}
	return slices.Compact(names)
}

// problemName returns the cause of p, and its node if it has one.
func problemName(p *pb.Problem) string {
	if p.GetNodeId() == "" {
		return cli.OneLine(p.GetCause())
	}
	return cli.OneLine(p.GetCause() + " on " + p.GetNodeId())
}
