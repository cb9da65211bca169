package main

import (
	"context"
	"iter"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/tuple"
)

// importBatch is the number of tuples in each message of a bulk import.
const importBatch = 1000

// load imports the tuples.
func (s *spiceDB) load(ctx context.Context, p *bench.Population) error {
	stream, err := v1.NewPermissionsServiceClient(s.conns[0]).ImportBulkRelationships(ctx)
	if err != nil {
		return err
	}
	for batch := range batches(p.Tuples(), importBatch) {
		all := make([]*v1.Relationship, len(batch))
		for i, t := range batch {
			all[i] = spiceTuple(t)
		}
		if stream.Send(&v1.ImportBulkRelationshipsRequest{Relationships: all}) != nil {
			break // CloseAndRecv returns the reason
		}
	}
	_, err = stream.CloseAndRecv()
	return err
}

// batches yields the tuples in slices of up to n. It reuses the slice, so callers must not keep it.
func batches(tuples iter.Seq[tuple.Tuple], n int) iter.Seq[[]tuple.Tuple] {
	return func(yield func([]tuple.Tuple) bool) {
		batch := make([]tuple.Tuple, 0, n)
		for t := range tuples {
			batch = append(batch, t)
			if len(batch) == n {
				if !yield(batch) {
					return
				}
				batch = batch[:0]
			}
		}
		if len(batch) > 0 {
			yield(batch)
		}
	}
}
