//go:build external && linux

package proxies

import (
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"sort"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxFilesPerMiB limits the number of files in the largest tenant, per MiB of a node's memory limit.
	maxFilesPerMiB = 1200
	// sampledTenants is the number of tenants that are measured for each order of magnitude of size.
	// warmChecks is the number of measurements per tenant.
	sampledTenants = 100
	warmChecks     = 20
)

// zipfCustomers returns tenants whose sizes follow a Zipf distribution, largest first. They have total files
// altogether. The size of the nth tenant is proportional to 1/n, but at most maxFiles.
func zipfCustomers(t *testing.T, tenants, total, maxFiles int) (all []*customer) {
	if tenants*maxFiles < total {
		t.Fatalf("%d tenants of at most %d tuples cannot have %d; use more tenants or larger nodes", tenants, maxFiles, total)
	}
	size := func(first, i int) int { return max(1, min(first/(i+1), maxFiles)) }
	first := sort.Search(tenants*maxFiles, func(first int) bool {
		sum := 0
		for i := range tenants {
			sum += size(first, i)
		}
		return sum >= total
	})
	for i := range tenants {
		all = append(all, &customer{name: fmt.Sprint("tenant-", i), files: size(first, i), batchSize: bulk.MaxBatchSize})
	}
	return all
}

// awaitMaintenance waits until the nodes have saved the snapshots of all tenants. It recognizes a finished
// tenant by its next maintenance time. That time is at most ten minutes away while a node works on the
// tenant, and afterward moves to when its history expires.
func awaitMaintenance(t *testing.T, db *pgtest.Database) {
	const pending = `SELECT count(*) FROM pemba_log.heads WHERE maintain_at < extract(epoch FROM now() + '11 minutes') * 1e9 AND left(tenant, 1) <> '_'`
	tick := time.NewTicker(3 * time.Second)
	defer tick.Stop()
	last, changedAt := "", time.Now()
	for ; last != "0"; <-tick.C {
		if now := db.Query(t, pending); now != last {
			last, changedAt = now, time.Now()
		} else if time.Since(changedAt) > 10*time.Minute {
			t.Fatalf("%s tenants have waited ten minutes for their maintenance", last)
		}
	}
}

func logDatabaseSize(t *testing.T, db *pgtest.Database, when string) {
	t.Logf("%s, the database's files have %s", when, db.Query(t, `SELECT pg_size_pretty(pg_database_size(current_database()))
		|| ', and the rows hold ' || pg_size_pretty((SELECT coalesce(sum(octet_length(data)), 0) FROM pemba_log.snapshot_parts)) || ' of snapshots ('
		|| pg_size_pretty((SELECT coalesce(sum(octet_length(data)), 0) FROM pemba_log.snapshot_parts WHERE snapshot_id IN (
			SELECT DISTINCT ON (tenant) id FROM pemba_log.snapshots WHERE parts IS NOT NULL ORDER BY tenant, revision DESC))) || ' in the newest ones), '
		|| pg_size_pretty((SELECT sum(octet_length(data)) FROM pemba_log.entries)) || ' of entries and '
		|| pg_size_pretty((SELECT sum(bytes) FROM pemba_log.audit_logs)) || ' of audit records'`))
}

// timeCheck returns the latency of one check of a random file at consistency "any".
func timeCheck(t *testing.T, r *rand.Rand, proxy *client.Client, c *customer) time.Duration {
	request := client.Check{Tenant: c.name, Object: fileTuple(r.IntN(c.files)).Object, Permission: "read", Subject: tuple.Subject{Type: "user", ID: "u3"}}
	began := time.Now()
	_, err := proxy.Decide(t.Context(), request)
	harness.NoError(t, err)
	return time.Since(began)
}

func percentiles(times []time.Duration) string {
	slices.Sort(times)
	at := func(percent int) time.Duration { return times[len(times)*percent/100].Round(10 * time.Microsecond) }
	return fmt.Sprintf("p50 %v, p99 %v", at(50), at(99))
}

// TestManyTenants_ReportSizeLatencyAndStart imports tenants of very different sizes through HAProxy, and logs
// figures for capacity planning. The results must agree with the oracle, and the nodes must stay within their
// memory limit.
func TestManyTenants_ReportSizeLatencyAndStart(t *testing.T) {
	total, tenants, limitMiB := sizeFromEnvironment(t, "PEMBA_TUPLES"), sizeFromEnvironment(t, "PEMBA_TENANTS"), sizeFromEnvironment(t, "PEMBA_TEST_NODE_MIB")
	// Collect garbage rarely, because the test shares the CPUs with the nodes and its heap is small.
	defer debug.SetGCPercent(debug.SetGCPercent(1000))

	seed, _ := harness.Simulation(t)
	r := rand.New(rand.NewPCG(seed, 0))
	all := zipfCustomers(t, tenants, total, maxFilesPerMiB*limitMiB)
	db := pgtest.Start(t, "shared_buffers=512MB", "max_wal_size=2GB").NewDatabase(t)
	site := newDatabaseSite(t, db, "--memory-limit", fmt.Sprint(limitMiB, "MiB"))
	s, peaks := newTenantSim(t, site), watchNodes(t, site)

	// Tenants that are imported at the same time must fit into one node together.
	began := time.Now()
	firstSmall := sort.Search(len(all), func(i int) bool { return all[i].files*callers <= maxFilesPerMiB*limitMiB })
	for i, c := range all[:firstSmall] {
		harness.NoError(t, s.create(t.Context(), r, c))
		if i%50 == 0 {
			t.Logf("imported %d of %d large tenants in %v", i+1, firstSmall, time.Since(began).Round(time.Second))
		}
	}
	visitAll(t, r, all[firstSmall:], s.create)
	t.Logf("imported %d tuples into %d tenants of %d to %d tuples in %v, which is %.0f tuples a second",
		total, tenants, all[len(all)-1].files, all[0].files, time.Since(began).Round(time.Second), float64(total)/time.Since(began).Seconds())

	logDatabaseSize(t, db, "after the import")
	awaitMaintenance(t, db)
	logDatabaseSize(t, db, "after the maintenance")

	for i, node := range site.nodes {
		node.Kill()
		began := time.Now()
		site.nodes[i] = site.startNode(i)
		site.nodes[i].AwaitReady()
		t.Logf("n%d has started in %v", i+1, time.Since(began).Round(time.Millisecond))
	}

	// Start a new proxy, because the first one may still consider some nodes to be down.
	s, peaks = newTenantSim(t, site), append(peaks, watchNodes(t, site)...)
	for low := 1; low <= all[0].files; low *= 10 {
		class := slices.DeleteFunc(slices.Clone(all), func(c *customer) bool { return c.files < low || c.files >= 10*low })
		var first, warm []time.Duration
		for _, i := range r.Perm(len(class))[:min(len(class), sampledTenants)] {
			first = append(first, timeCheck(t, r, s.proxy, class[i]))
			for range warmChecks {
				warm = append(warm, timeCheck(t, r, s.proxy, class[i]))
			}
			harness.NoError(t, s.compare(t.Context(), r, class[i]))
		}
		if len(class) > 0 {
			t.Logf("%d tenants of %d to %d tuples: first check %s; warm checks %s", len(class), low, 10*low-1, percentiles(first), percentiles(warm))
		}
	}

	visitAll(t, r, all[firstSmall:], s.compare)
	s.verify(t, peaks, limitMiB)
}
