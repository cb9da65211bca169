//go:build linux

package histories

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph/oracle"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// maxCompared limits how many check results are compared with the oracle, because the oracle is slow. The
// compared results are spread evenly over the history.
const maxCompared = 4000

// wrongDecisions returns a finding for each check that disagrees with the oracle. The oracle evaluates the
// check at the same revision and time.
func (v *verifier) wrongDecisions() []string {
	parsed, err := schema.Parse(schemaText)
	if err != nil {
		return []string{err.Error()}
	}
	world, err := oracle.NewWorld(parsed, nil)
	if err != nil {
		return []string{err.Error()}
	}

	checks := slices.DeleteFunc(slices.Clone(v.history.checks), func(result *checkResult) bool {
		return !inWorld(result.query.Object.Type)
	})
	slices.SortFunc(checks, func(a, b *checkResult) int { return cmp.Compare(a.rev, b.rev) })

	var out []string
	state := map[tuple.Key]tuple.Tuple{}
	next := 0
	for i, a := range checks {
		for ; next < len(v.log) && v.log[next].rev <= a.rev; next++ {
			applyWorld(state, v.log[next])
		}

		// If there are too many checks, compare an evenly spaced subset.
		if len(checks) > maxCompared && i*maxCompared/len(checks) == (i+1)*maxCompared/len(checks) {
			continue
		}

		world.Tuples = world.Tuples[:0]
		for _, t := range state {
			world.Tuples = append(world.Tuples, t)
		}
		want := oracle.Solve(world, &a.query)[oracle.Atom{Object: a.query.Object, Relation: a.query.Permission}].Value()
		if got := valueOfDecision(a.decision); got != want {
			out = append(out, fmt.Sprintf("on %s %v, %s#%s for %s at revision %d and %v is %v, want %v", a.node, a.level,
				a.query.Object, a.query.Permission, a.query.Subjects[0], a.rev, time.Unix(0, a.query.Now).UTC(), got, want))
		}
	}
	return out
}

// applyWorld updates state with the changes to documents, folders and groups in revision r.
func applyWorld(state map[tuple.Key]tuple.Tuple, r revision) {
	for key, c := range r.changes {
		if !inWorld(key.Object.Type) {
			continue
		}
		if c.present {
			state[key] = c.withKey(key)
		} else {
			delete(state, key)
		}
	}
}

func valueOfDecision(d pb.Decision) oracle.Value {
	switch d {
	case pb.Decision_DECISION_ALLOWED:
		return oracle.Allowed
	case pb.Decision_DECISION_CONDITIONAL:
		return oracle.Conditional
	case pb.Decision_DECISION_DENIED:
		return oracle.Denied
	}
	return oracle.Failed
}
