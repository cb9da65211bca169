package migrate

import (
	"context"
	"iter"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// A Difference is a tuple that differs between two states. Old is nil for an added tuple, and New is nil for
// a removed tuple. If both are set, the caveat or the expiry has changed.
type Difference struct{ Old, New *tuple.Tuple }

// DiffTenants compares the current tuples of two tenants and returns the differences.
func DiffTenants(ctx context.Context, c *client.Client, older, newer string) ([]Difference, error) {
	return diff((&export{client: c, tenant: older}).tuples(ctx), (&export{client: c, tenant: newer}).tuples(ctx))
}

// diff compares two sets of tuples. It returns removed and changed tuples first, in their original order,
// followed by added tuples. Besides the differences, it keeps only one hash per tuple of the newer set in
// memory. It may iterate over the newer set twice.
func diff(older, newer iter.Seq2[tuple.Tuple, error]) ([]Difference, error) {
	// unmatched counts the hashes from the newer set that have no match in the older set so far.
	unmatched := map[uint64]int32{}
	for t, err := range newer {
		if err != nil {
			return nil, err
		}
		unmatched[hash(t)]++
	}

	var differences []Difference
	indexes := map[tuple.Key]int{}
	for t, err := range older {
		if err != nil {
			return nil, err
		}
		switch h := hash(t); unmatched[h] {
		case 0:
			indexes[t.Key()] = len(differences)
			differences = append(differences, Difference{Old: new(t)})
		case 1:
			delete(unmatched, h)
		default:
			unmatched[h]--
		}
	}
	if len(unmatched) == 0 {
		return differences, nil
	}

	// The remaining hashes belong to added or changed tuples. Read the newer set again to find them.
	for t, err := range newer {
		if err != nil {
			return nil, err
		}
		if i, isChanged := indexes[t.Key()]; isChanged {
			differences[i].New = new(t)
		} else if unmatched[hash(t)] > 0 {
			differences = append(differences, Difference{New: new(t)})
		}
	}
	return differences, nil
}

// An export reads a tenant's tuples repeatedly at a fixed revision. The first read pins the latest revision.
type export struct {
	client *client.Client
	tenant string

	// schema holds the schema text and the consistency token of the revision. It is set when the first
	// response arrives.
	schema client.Schema
}

// tuples yields the tuples that have not expired. A tenant without a schema has none.
func (e *export) tuples(ctx context.Context) iter.Seq2[tuple.Tuple, error] {
	return func(yield func(tuple.Tuple, error) bool) {
		request := client.ExportRequest{Tenant: e.tenant, Consistency: client.Latest()}
		if e.schema.ConsistencyToken != "" {
			request.Consistency = client.Exactly(e.schema.ConsistencyToken)
		}
		for part, err := range e.client.Export(ctx, request) {
			if err != nil {
				// A missing schema on the first read means that the tenant is empty. Any other error means
				// that the export is incomplete.
				if e.schema.ConsistencyToken != "" || client.ReasonOf(err) != client.ReasonSchemaNotFound {
					yield(tuple.Tuple{}, err)
				}
				return
			}
			if e.schema.ConsistencyToken == "" {
				e.schema = client.Schema{Text: part.Schema, ConsistencyToken: part.ConsistencyToken}
			}
			for _, t := range part.Tuples {
				if !yield(t, nil) {
					return
				}
			}
		}
	}
}
