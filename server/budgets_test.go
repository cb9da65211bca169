package server

import (
	"testing"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

func TestBudgets_AddUpToTheMemoryLimit(t *testing.T) {
	// Stored data and its reserve for revocations may take this much.
	const dataPercent = 70
	for limit := int64(minBudgetedMemory); limit <= 1<<40; limit += limit / 3 {
		c := Config{MemoryLimit: limit}.withDefaults()
		maxSchema, queue := limit/schemaMemoryDivisor, member.NewQueueBudget(limit)
		parts := map[string]int64{
			"data":         limit / 100 * dataPercent,
			"decisions":    c.CacheSize,
			"schemas":      c.SchemaCacheSize,
			"questions":    limit / questionDivisor,
			"compilations": authz.CompilationMemory(maxSchema),
			"messages":     guard.Config{}.WithMemory(limit).BudgetedMemory(),
			"queue":        queue.Size,
		}
		var sum int64
		for _, bytes := range parts {
			sum += bytes
		}
		if sum > limit {
			t.Errorf("a limit of %d bytes: got budgets of %d bytes, want at most the limit: %v", limit, sum, parts)
		}
		// An owner that is alone must be able to use what the other limits allow.
		if work.Share(work.OwnerPart, min(parts["questions"], parts["compilations"]), 0, 0) < maxSchema {
			t.Errorf("a limit of %d bytes: the largest schema fits into no share", limit)
		}
		if queue.MaxShare(work.Owner{}) < store.MaxCommandBytes+member.CommandOverhead {
			t.Errorf("a limit of %d bytes: the largest command fits into no share", limit)
		}
	}
}
