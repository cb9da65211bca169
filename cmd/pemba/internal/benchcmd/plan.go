package benchcmd

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/pemba-authz/pemba/bench/workload"
)

// addPlanFlags adds the flags that set the size and the shape of the generated data.
func addPlanFlags(f *pflag.FlagSet, p *workload.Plan) {
	f.StringVar(&p.Workload, "workload", workload.IAM, "kind of generated data: "+strings.Join(workload.Names, ", "))
	f.IntVar(&p.Tuples, "tuples", 100_000, "number of generated tuples")
	f.Uint64Var(&p.Seed, "seed", 1, "seed of the generated tuples")
	f.IntVar(&p.Parts, "organizations", 0, "iam, docs: number of organizations or companies; fewer make longer lists; 0 = one per 10,000 tuples")
	f.IntVar(&p.Depth, "depth", 0, "docs, nested: levels of groups; 0 = 4 or 10")
	f.IntVar(&p.Width, "width", 0, "docs, nested: groups in a group; 0 = 3 or 2")
	f.IntVar(&p.Members, "members", 0, "nested: users in each top-level group; 0 = 100,000")
	f.Float64Var(&p.Skew, "skew", 0, "social: skew of the number of followers, between 0 and 1; 0 = 0.8")
	f.Float64Var(&p.Allowed, "allowed-ratio", 0, "all workloads but iam, --permission: fraction of checks that are allowed (default 0.3)")
}
