package authz

import "github.com/pemba-authz/pemba/store"

// These limits apply to the requests of every API that has the feature. The front doors enforce them, because each
// words the error in its own way.
const (
	// MaxUpdates limits the updates of a write, and the tuples in a batch of an import.
	MaxUpdates = store.MaxUpdates
	// MaxContextual limits the contextual tuples of a question.
	MaxContextual = 1000
	// MaxExpandNodes limits the nodes in the tree of an expansion.
	MaxExpandNodes = 100_000
	// MaxFilters limits the relations that a read selects, and the types or filters of a watch or a reflection.
	MaxFilters = 200
	// MaxBulkChecks limits the checks of a bulk request, or of a comparison between two schemas.
	MaxBulkChecks = 10_000
)
