package server

// minBudgetedMemory is a lower bound, in bytes, for sizing budgets. A node with a lower memory limit still
// gets budgets for this much memory, because smaller budgets would reject ordinary requests.
const minBudgetedMemory = 256 << 20

// Each of these divisors sizes one budget as a fraction of the memory limit. guard.Config.WithMemory and
// queue.NewBudget size the remaining budgets. All budgets and the stored data together fit within the limit.
const (
	decisionCacheDivisor = 32
	schemaCacheDivisor   = 64
	schemaMemoryDivisor  = 64
	queryDivisor         = 24
)

// issuerWaitDivisor sizes the budget of the calls that wait for an issuer's keys. Like the guard's pools for anonymous
// callers, it is not part of the sum above.
const issuerWaitDivisor = 8

// maxDecisionCache limits the default size of the decision cache, in bytes.
const maxDecisionCache = 64 << 20

// budgetedMemory returns the memory size, in bytes, from which all budgets are derived.
func (c *Config) budgetedMemory() int64 { return max(c.MemoryLimit, minBudgetedMemory) }
