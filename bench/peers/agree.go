package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pemba-authz/pemba/bench"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A disagreement is an error that lists the queries with conflicting results. The conflict is either between
// two systems, or between a system and the reference evaluator.
type disagreement struct {
	compared    int
	differences []string
}

func (d *disagreement) Error() string {
	const shown = 20
	return fmt.Sprintf("%d differences in %d queries:\n  %s", len(d.differences), d.compared,
		strings.Join(d.differences[:min(shown, len(d.differences))], "\n  "))
}

// agree verifies that all systems return the same results. The parameters queries, lists and judged are
// counts:
//
//   - queries is the number of checks to compare between the systems.
//   - lists is how many of those checks are also compared as ListObjects and ListSubjects requests.
//   - judged is how many of those checks are also compared with the reference evaluator.
//
// agree returns the number of checks and lists that it compared. If any results differ, the error is a
// *disagreement.
func agree(ctx context.Context, systems []*system, p *bench.Population, queries, lists, judged int) (int, error) {
	source := p.Queries(agreeOrder, 0).Filter(isForWarmUp).Source()
	all := make([]bench.Query, queries)
	for i := range all {
		all[i] = source.Next()
	}
	d := &disagreement{compared: queries + 2*min(lists, queries)}
	if err := d.compareChecks(ctx, systems, all); err != nil {
		return 0, err
	}
	for i := range min(lists, queries) {
		if err := d.compareLists(ctx, systems, all[i]); err != nil {
			return 0, err
		}
	}
	if err := d.verify(ctx, systems, p, all[:min(judged, queries)]); err != nil {
		return 0, err
	}
	if len(d.differences) > 0 {
		return 0, d
	}
	return d.compared, nil
}

// agreeOrder is the seed that shuffles the queries of the agreement test.
const agreeOrder = 0x5eed

// agreeCallers is the number of concurrent checks per system during the agreement test.
const agreeCallers = 16

// decide checks each query on the system s, and reports which ones are allowed.
func decide(ctx context.Context, s *system, queries []bench.Query) ([]bool, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	decisions := make([]bool, len(queries))
	clients := s.backend.clients()
	var next atomic.Int64
	var wg sync.WaitGroup
	for k := range agreeCallers {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(queries)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				allowed, err := clients[k%len(clients)].Check(queries[i])(ctx)
				decisions[i] = allowed
				if err != nil {
					cancel(fmt.Errorf("%s: %s: %w", s.name, queries[i], err))
				}
			}
		})
	}
	wg.Wait()
	return decisions, context.Cause(ctx)
}

func (d *disagreement) compareChecks(ctx context.Context, systems []*system, queries []bench.Query) error {
	var first []bool
	for i, s := range systems {
		decisions, err := decide(ctx, s, queries)
		if err != nil {
			return err
		}
		if i == 0 {
			first = decisions
			continue
		}
		for k, a := range decisions {
			if a != first[k] {
				d.differences = append(d.differences, fmt.Sprintf("%s: %s says %s, %s says %s",
					queries[k], systems[0].name, decisionText(first[k]), s.name, decisionText(a)))
			}
		}
	}
	return nil
}

func decisionText(allowed bool) string {
	if allowed {
		return "allowed"
	}
	return "denied"
}

// compareLists compares the systems' results of ListObjects and ListSubjects for q.
func (d *disagreement) compareLists(ctx context.Context, systems []*system, q bench.Query) error {
	for _, op := range []bench.Op{bench.ListObjects, bench.ListSubjects} {
		var first []string
		for i, s := range systems {
			ids, err := sortedList(ctx, s, op, q)
			if err != nil {
				return fmt.Errorf("%s: %s about %s: %w", s.name, op, q, err)
			}
			if i == 0 {
				first = ids
			} else if !slices.Equal(ids, first) {
				d.differences = append(d.differences, fmt.Sprintf("%s about %s: %s has %d results, %s %d: %s",
					op, q, systems[0].name, len(first), s.name, len(ids), firstDifference(first, ids)))
			}
		}
	}
	return nil
}

// sortedList returns the IDs of a list, sorted.
func sortedList(ctx context.Context, s *system, op bench.Op, q bench.Query) ([]string, error) {
	client := s.backend.clients()[0]
	call := client.ListObjects(q)
	if op == bench.ListSubjects {
		call = client.ListSubjects(q)
	}
	var ids []string
	err := call(ctx, func(id string) { ids = append(ids, id) })
	slices.Sort(ids)
	return ids, err
}

// firstDifference describes the first ID at which two sorted lists differ.
func firstDifference(a, b []string) string {
	for i := range max(len(a), len(b)) {
		switch {
		case i >= len(b) || (i < len(a) && a[i] < b[i]):
			return "the first has " + a[i]
		case i >= len(a) || a[i] > b[i]:
			return "the second has " + b[i]
		}
	}
	return "the same"
}

// verify compares the first system's decisions with the reference evaluator. That is enough, because the
// other systems have already been compared with the first.
func (d *disagreement) verify(ctx context.Context, systems []*system, p *bench.Population, queries []bench.Query) error {
	decisions, err := decide(ctx, systems[0], queries)
	if err != nil {
		return err
	}
	observations := make([]bench.Observation, len(decisions))
	for i, a := range decisions {
		decision := pb.Decision_DECISION_DENIED
		if a {
			decision = pb.Decision_DECISION_ALLOWED
		}
		observations[i] = bench.Observation{Query: queries[i], Op: bench.Check, Decision: decision}
	}
	if err := p.Verify(observations); err != nil {
		d.differences = append(d.differences, fmt.Sprintf("%s and the reference: %v", systems[0].name, err))
	}
	return nil
}
