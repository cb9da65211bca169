package native

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A batchBuffer holds the queries of a batch and their results. Buffers are pooled to avoid allocating these
// slices for every batch.
type batchBuffer struct {
	queries []authz.Query
	results []authz.BatchItemResult
}

var batchBuffers = sync.Pool{New: func() any { return new(batchBuffer) }}

// maxPooledQueries is the capacity of the largest buffer that is returned to the pool.
const maxPooledQueries = 256

func (b *batchBuffer) release() {
	if cap(b.queries) <= maxPooledQueries {
		clear(b.queries)
		clear(b.results)
		batchBuffers.Put(b)
	}
}

// BatchCheck evaluates several checks at the same revision. It returns r to a pool, so the caller must not
// use r afterward.
func (s *permissionServer) BatchCheck(ctx context.Context, r *pembav1.BatchCheckRequest) (*pembav1.BatchCheckResponse, error) {
	defer r.ReturnToVTPool()
	buffer := batchBuffers.Get().(*batchBuffer)
	defer buffer.release()
	if err := buffer.translate(ctx, r.GetItems()); err != nil {
		return nil, err
	}
	contextual, err := contextualTuplesOf(ctx, r.GetContextualTuples())
	if err != nil {
		return nil, err
	}
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	batch, err := s.service.BatchCheck(ctx, r.GetTenant(), authz.BatchRequest{
		Queries:             buffer.queries,
		Contextual:          contextual,
		Consistency:         consistency,
		Buffer:              buffer.results,
		ContextualRelations: r.GetContextualRelations(),
	})
	if err != nil {
		return nil, withConsistencyField(err, consistency)
	}
	reply := &pembav1.BatchCheckResponse{Results: s.batchResults(batch.Results), ConsistencyToken: batch.Token, DecisionTime: &timestamppb.Timestamp{}}
	reply.DecisionTime.Seconds, reply.DecisionTime.Nanos = splitNanos(batch.Time)
	return reply, nil
}

// translate converts items into b.queries, and resizes b.results to one element per item.
func (b *batchBuffer) translate(ctx context.Context, items []*pembav1.BatchCheckItem) error {
	n := len(items)
	if n == 0 {
		return missing("items", "send at least one check")
	}
	if n > maxItems {
		return tooMany("items", n, maxItems)
	}

	b.queries = slices.Grow(b.queries[:0], n)
	b.results = slices.Grow(b.results[:0], n)[:n]

	// contexts maps the text of a caveat context to its values, so that equal contexts are decoded once.
	var contexts map[string]map[string]any
	for i, item := range items {
		query := authz.Query{Object: objectOf(item.GetObject()), Permission: item.GetPermission(), Subject: subjectOf(item.GetSubject())}
		text := item.GetContextJson()
		query.Context = contexts[text]
		if text != "" && query.Context == nil {
			if err := authz.Yield(ctx); err != nil {
				return err
			}
			var err error
			query.Context, err = contextOf(elementPath("items", i)+".context_json", text)
			if err != nil {
				return err
			}

			if contexts == nil {
				contexts = map[string]map[string]any{}
			}
			contexts[text] = query.Context
		}
		b.queries = append(b.queries, query)
	}
	return nil
}

// batchResults converts the results of a batch to messages. The messages share one allocation.
func (s *permissionServer) batchResults(items []authz.BatchItemResult) []*pembav1.BatchCheckResult {
	buffer := make([]struct {
		result pembav1.BatchCheckResult
		work   pembav1.Cost
	}, len(items))
	results := make([]*pembav1.BatchCheckResult, len(items))
	for i := range items {
		source := &items[i]
		r := &buffer[i].result
		results[i] = r
		if source.Err != nil {
			r.Error = s.itemError(elementPath("items", i), source.Err)
			continue
		}
		r.Decision = decisionOf(source.Decision)
		r.MissingContext = source.Missing
		r.Cost = &buffer[i].work
		r.Cost.Steps, r.Cost.Reads = clampInt32(source.Steps), clampInt32(source.Reads)
	}
	return results
}
