package bench

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	maxExpensive   = 10
	maxExplainTime = 10 * time.Second
)

// Traffic describes how questions about a user's data were used.
type Traffic struct {
	Questions int         `json:"questions"`
	Distinct  int         `json:"distinct"`
	Passes    float64     `json:"passes"`         // how often all questions were sent, including warm-ups
	Expensive []Expensive `json:"most_expensive"` // by reads

	// UnknownReads is the number of questions that only the cache has answered, and that could not be
	// explained. They are missing in Expensive and in the reads of each Cost.
	UnknownReads int `json:"unknown_reads,omitempty"`
}

// Expensive is a question with the most reads that one of its checks took.
type Expensive struct {
	Question string `json:"question"`
	Reads    int64  `json:"reads"`
}

// AddTraffic sets r.Traffic and the reads in r.Series after the runs of load, if that has asked about
// a user's data.
func (r *Report) AddTraffic(ctx context.Context, load *Load) {
	t := load.Questions.traffic
	if t == nil {
		return
	}
	t.explainCached(ctx, load)
	r.Traffic = &Traffic{Questions: len(t.questions), Distinct: t.distinct, Passes: float64(t.asked) / float64(len(t.questions)), Expensive: t.topExpensive()}
	type total struct{ questions, reads, maxReads int64 }
	totals := map[string]total{}
	for _, q := range t.questions {
		name := t.permissions[q.detail.permission]
		if sum, reads := totals[name], q.detail.reads.Load(); reads >= 0 {
			totals[name] = total{sum.questions + 1, sum.reads + reads, max(sum.maxReads, reads)}
		} else if reads == onlyCached {
			r.Traffic.UnknownReads++
		}
	}
	for _, s := range r.Series {
		for i, c := range s.Costs {
			sum := totals[c.Permission]
			s.Costs[i].MeanReads, s.Costs[i].MaxReads = float64(sum.reads)/float64(max(sum.questions, 1)), sum.maxReads
		}
	}
}

// explainCached gets the reads of questions that only the cache has answered from Explain, which does
// not use the cache. These are the expensive ones. It stops at the first error, such as a missing scope.
func (t *traffic) explainCached(ctx context.Context, load *Load) {
	ctx, cancel := context.WithTimeout(ctx, maxExplainTime)
	defer cancel()
	client := pb.NewPermissionServiceClient(load.Conns[0])
	for _, q := range t.questions {
		if q.detail.reads.Load() != onlyCached {
			continue
		}
		reply, err := client.Explain(ctx, &pb.ExplainRequest{Check: q.Request(load.Tenant)})
		if err != nil {
			return
		}
		q.detail.recordWork(reply.GetAnswer().GetWork())
	}
}

func (t *traffic) topExpensive() (all []Expensive) {
	reads := func(q Question) int64 { return q.detail.reads.Load() }
	var top []Question
	for _, q := range t.questions {
		if reads(q) <= 0 || len(top) == maxExpensive && reads(q) <= reads(top[maxExpensive-1]) || slices.Contains(top, q) {
			continue
		}
		top = append(top, q)
		slices.SortStableFunc(top, func(a, b Question) int { return cmp.Compare(reads(b), reads(a)) })
		top = top[:min(maxExpensive, len(top))]
	}
	for _, q := range top {
		all = append(all, Expensive{q.String(), reads(q)})
	}
	return all
}
