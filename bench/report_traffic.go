package bench

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	// maxExpensive is the number of queries in Traffic.Expensive.
	maxExpensive = 10
	// maxExplainTime limits the total time that explainCached takes.
	maxExplainTime = 10 * time.Second
)

// Traffic summarizes the queries that a benchmark on a user's own data has sent.
type Traffic struct {
	Queries  int `json:"queries"`
	Distinct int `json:"distinct"`
	// Passes is the number of times that the whole list of queries was sent, including warm-ups.
	Passes float64 `json:"passes"`
	// Expensive lists the queries with the most reads, in descending order.
	Expensive []Expensive `json:"most_expensive"`

	// UnknownReads counts the queries whose cost is unknown. This happens if every response came from the
	// cache and Explain did not succeed. Such queries are left out of Expensive and of the read counts in
	// each Cost.
	UnknownReads int `json:"unknown_reads,omitempty"`
}

// Expensive describes a costly query, with the highest number of reads observed for it.
type Expensive struct {
	Query string `json:"query"`
	Reads int64  `json:"reads"`
}

// AddTraffic sets r.Traffic and fills in the reads of each Cost in r.Series. Call it after all runs of
// load. It does nothing unless the load's queries are about a user's own data.
func (r *Report) AddTraffic(ctx context.Context, load *Load) {
	t := load.Queries.traffic
	if t == nil {
		return
	}

	t.explainCached(ctx, load)
	r.Traffic = &Traffic{
		Queries:   len(t.queries),
		Distinct:  t.distinct,
		Passes:    float64(t.sent) / float64(len(t.queries)),
		Expensive: t.topExpensive(),
	}

	// Sum up the known reads of each permission.
	type total struct{ queries, reads, maxReads int64 }
	totals := map[string]total{}
	for _, q := range t.queries {
		name := t.permissions[q.detail.permission]
		if reads := q.detail.reads.Load(); reads >= 0 {
			sum := totals[name]
			totals[name] = total{queries: sum.queries + 1, reads: sum.reads + reads, maxReads: max(sum.maxReads, reads)}
		} else if reads == onlyCached {
			r.Traffic.UnknownReads++
		}
	}

	for _, s := range r.Series {
		for i, c := range s.Costs {
			sum := totals[c.Permission]
			s.Costs[i].MeanReads = float64(sum.reads) / float64(max(sum.queries, 1))
			s.Costs[i].MaxReads = sum.maxReads
		}
	}
}

// explainCached determines the number of reads for the queries that were only ever served from the cache.
// These tend to be the expensive ones. It calls Explain, which bypasses the cache. It stops at the first
// error, for example if the key lacks the required scope.
func (t *traffic) explainCached(ctx context.Context, load *Load) {
	ctx, cancel := context.WithTimeout(ctx, maxExplainTime)
	defer cancel()
	conn := newRoute(load, 0)
	conn.begin()
	client := pb.NewPermissionServiceClient(conn)
	for _, q := range t.queries {
		if q.detail.reads.Load() != onlyCached {
			continue
		}
		reply, err := client.Explain(ctx, &pb.ExplainRequest{Check: q.Request(load.Tenant)})
		if err != nil {
			return
		}
		q.detail.recordWork(reply.GetResult().GetCost())
	}
}

// topExpensive returns up to maxExpensive distinct queries with the most reads, in descending order.
func (t *traffic) topExpensive() (all []Expensive) {
	reads := func(q Query) int64 { return q.detail.reads.Load() }
	var top []Query
	for _, q := range t.queries {
		isTooCheap := reads(q) <= 0 || (len(top) == maxExpensive && reads(q) <= reads(top[maxExpensive-1]))
		if isTooCheap || slices.Contains(top, q) {
			continue
		}
		top = append(top, q)
		slices.SortStableFunc(top, func(a, b Query) int { return cmp.Compare(reads(b), reads(a)) })
		top = top[:min(maxExpensive, len(top))]
	}
	for _, q := range top {
		all = append(all, Expensive{q.String(), reads(q)})
	}
	return all
}
