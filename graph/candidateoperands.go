package graph

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

const (
	// maxEstimateReads limits the reads for estimating one operand. An operand that stays within it has fewer objects
	// than the default limit of candidates.
	maxEstimateReads = 10_000
	// maxEstimates limits the operands that one search estimates.
	maxEstimates = 16
	// manyObjects is the estimate for an operand that exceeds a limit.
	manyObjects = math.MaxUint64
)

// An operandChooser chooses the operand of each intersection from which a search takes its candidates. Every operand
// gives a correct result, but the caller must check each object that the candidates cover.
type operandChooser struct {
	ctx     context.Context
	g       *Graph
	view    store.View
	r       Resolved
	through map[int32]string

	// chosen maps the rewrite of an intersection to its operand.
	chosen map[int32]int32
	// hasNarrowed reports that an estimate has overruled a preferred operand.
	hasNarrowed bool
	// hasArrow caches the result of leadsToArrow for each rewrite.
	hasArrow map[int32]bool
	// estimates counts the operands that have been or will be estimated, and cost is their cost.
	estimates int
	cost      Cost
	// err is the error of the context or the scheduler that has ended the estimates.
	err error
}

func newOperandChooser(ctx context.Context, g *Graph, v store.View, r Resolved, through map[int32]string) *operandChooser {
	r.limits.List = min(r.limits.List, maxEstimateReads)
	r.limits.Reads = min(r.limits.Reads, maxEstimateReads)
	return &operandChooser{ctx: ctx, g: g, view: v, r: r, through: through, chosen: map[int32]int32{}, hasArrow: map[int32]bool{}}
}

// choose returns the operand of intersection i that covers the fewest objects. If the estimates do not tell, it prefers
// an operand with an arrow over the caller's relations, because few candidates then describe many objects.
func (c *operandChooser) choose(i int32) int32 {
	if operand, ok := c.chosen[i]; ok {
		return operand
	}
	operands := c.g.children[c.g.rewrites[i].from:c.g.rewrites[i].to]
	preferred := operands[max(slices.IndexFunc(operands, c.leadsToArrow), 0)]
	c.chosen[i] = preferred
	if c.estimates+len(operands) > maxEstimates {
		return preferred
	}
	c.estimates += len(operands)
	fewest := c.estimate(preferred)
	for _, operand := range operands {
		if operand == preferred {
			continue
		}
		if n := c.estimate(operand); n < fewest {
			c.chosen[i], fewest = operand, n
			c.hasNarrowed = true
		}
	}
	return c.chosen[i]
}

// revertToArrows makes choose return the preferred operands from now on. It reports whether that may change a choice.
func (c *operandChooser) revertToArrows() bool {
	hadNarrowed := c.hasNarrowed
	clear(c.chosen)
	c.hasNarrowed = false
	c.estimates = maxEstimates
	return hadNarrowed
}

// estimate returns the number of objects that the candidates of an operand cover, or manyObjects.
func (c *operandChooser) estimate(operand int32) (objects uint64) {
	if c.err == nil && c.r.Scheduler != nil {
		// Planning takes long in a large schema.
		c.err = c.r.Scheduler.Pause(c.ctx)
	}
	if c.err != nil {
		return manyObjects
	}
	// A plan without the caller's relations follows the arrows to the objects themselves.
	plan := newCandidatePlan(c.g, c.r.Program, nil, c)
	plan.add(operand)
	plan.rest.complete(1)
	// A list that skips all objects counts them without checking them.
	all := selection{index: plan.rest.index, skip: math.MaxUint64, noIDs: true, lastPosition: &objects}
	a, err := c.g.listObjects(c.ctx, c.view, c.r, all, func(Listed) bool { return true })
	c.cost.Steps, c.cost.Reads = c.cost.Steps+a.Steps, c.cost.Reads+a.Reads
	switch {
	case errors.As(err, new(*LimitError)):
		return manyObjects
	case err != nil:
		c.err = err
	}
	return objects
}

// leadsToArrow reports whether adding rewrite i to a plan would add an arrow. In cycles it may
// miss one, which makes the candidates more numerous, but not wrong.
func (c *operandChooser) leadsToArrow(i int32) bool {
	found, done := c.hasArrow[i]
	if done {
		return found
	}
	c.hasArrow[i] = false
	switch r := c.g.rewrites[i]; r.op {
	case opCall:
		found = c.leadsToArrow(c.g.programs[r.from].body)
	case opUnion, opIntersection:
		found = slices.ContainsFunc(c.g.children[r.from:r.to], c.leadsToArrow)
	case opExclusion:
		found = c.leadsToArrow(r.from)
	default:
		found = c.g.isArrowThrough(r, c.through)
	}
	c.hasArrow[i] = found
	return found
}
