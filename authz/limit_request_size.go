package authz

import "github.com/pemba-authz/pemba/store"

// These limits apply to every API that has the corresponding feature. The API adapters enforce them, because
// each API reports the error in its own way.
const (
	// MaxUpdates limits the updates of a write, and the tuples in a batch of an import.
	MaxUpdates = store.MaxUpdates
	// MaxContextual limits the contextual tuples of a query.
	MaxContextual = 1000
	// MaxExpandNodes limits the nodes in the tree of an expansion.
	MaxExpandNodes = 100_000
	// MaxFilters limits the relations that a read selects, and the types or filters of a watch or a reflection.
	MaxFilters = 200
	// MaxBulkChecks limits the checks of a bulk request, or of a comparison between two schemas.
	MaxBulkChecks = 10_000
)
