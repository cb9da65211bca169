//go:build unix

package server

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/commitlog/queue"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

func TestBudgets_AddUpToTheMemoryLimit(t *testing.T) {
	// dataPercent is the share of the memory for stored data, including the reserve for revocations.
	const dataPercent = 70
	for limit := int64(minBudgetedMemory); limit <= 1<<40; limit += limit / 3 {
		c := Config{MemoryLimit: limit}.withDefaults()
		maxSchema, queued := limit/schemaMemoryDivisor, queue.NewBudget(limit)
		parts := map[string]int64{
			"data":         limit / 100 * dataPercent,
			"decisions":    c.CacheSize,
			"schemas":      c.SchemaCacheSize,
			"questions":    limit / queryDivisor,
			"compilations": authz.CompilationMemory(maxSchema),
			"messages":     guard.Config{}.WithMemory(limit).BudgetedMemory(),
			"queue":        queued.Size,
		}
		var sum int64
		for _, bytes := range parts {
			sum += bytes
		}
		if sum > limit {
			t.Errorf("a limit of %d bytes: got budgets of %d bytes, want at most the limit: %v", limit, sum, parts)
		}
		// A single owner's share must be large enough for the largest schema that the other limits allow.
		if work.Share(work.OwnerPart, min(parts["questions"], parts["compilations"]), 0, 0) < maxSchema {
			t.Errorf("a limit of %d bytes: the largest schema fits into no share", limit)
		}
		if queued.MaxShare(work.Owner{}) < store.MaxCommandBytes+queue.CommandOverhead {
			t.Errorf("a limit of %d bytes: the largest command fits into no share", limit)
		}
	}
}

// The key is limited to its tenant, which gives it the smallest share.
func TestBudgets_SmallestNodeAdmitsMaximumSizeRequests(t *testing.T) {
	if testing.Short() {
		t.Skip("sends the largest requests in three ways")
	}
	n := &workNode{conformanceNode: openConformance(t, defaultLimits, func(c *Config) { c.MemoryLimit = minBudgetedMemory }), names: strings.NewReplacer()}
	n.createTenant("shop")
	key := n.keys.of[shopKeys[0]]
	update := strings.NewReplacer("w#", "3f2b8c1e-9d4a-4c7b-a1e5-7c6d5e4f#", "bob", "9a8b7c6d-5e4f-4a3b-8c2d-1e0f9a8b7c6d").Replace(touchViewers)
	item := `{` + cheapItem + `,"contextJson":` + quoted(`{"ip":"192.0.2.1","n":#}`) + `}`
	schema := "definition user {}\ndefinition doc { relation viewer: user }\n" + strings.Repeat("// "+strings.Repeat("x", 76)+"\n", 9000)
	for method, input := range map[string]string{
		writeMethod:                             `{"tenant":"shop","updates":` + array(store.MaxUpdates, update) + `}`,
		batchMethod:                             `{"tenant":"shop","items":` + array(1000, item) + `}`,
		"pemba.v1.SchemaService/ValidateSchema": `{"schema":` + quoted(schema) + `}`,
	} {
		if _, err := n.send(key, "/"+method, n.parse(method, input)); err != nil {
			t.Errorf("%s over gRPC: %v", method, err)
		}
		for name, body := range map[string]io.Reader{"announced": strings.NewReader(input), "chunked": io.MultiReader(strings.NewReader(input))} {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+n.Addr()+"/"+method, body)
			if err != nil {
				t.Fatal(err)
			}
			request.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatalf("%s as %s JSON: %v", method, name, err)
			}
			text, err := io.ReadAll(response.Body)
			response.Body.Close()
			if err != nil || response.StatusCode != http.StatusOK {
				t.Errorf("%s as %s JSON: got %.300s and %v, want success", method, name, text, err)
			}
			n.awaitIdle()
		}
	}
}
