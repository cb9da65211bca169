//go:build linux

package histories

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"
)

// A knownBug is a bug that the harness must detect, with a plan that triggers it.
type knownBug struct {
	// name is the name of a bug in package bugs. A space and a description of the case may follow.
	name            string
	faults          []string
	env             []string
	retention       time.Duration
	disk            int64
	nodes           int           // the size of the cluster; the default is 3
	length          time.Duration // the duration of one round; the default is 8 s
	timeout         time.Duration // the time within which some round must detect the bug
	checkConstantly bool
	checkWatchDelay bool
	// symptoms are the texts that reveal the bug. Some finding must contain one of them.
	symptoms []string
}

var knownBugs = []knownBug{
	{name: "stale-read", faults: []string{"cut off the leader", "suspend"}, timeout: time.Minute, symptoms: []string{"real time: "}},
	{name: "minority-read", faults: []string{"reject all at the leader"}, timeout: time.Minute, symptoms: []string{"real time: "}},
	{name: "minority-read of five", nodes: 5, faults: []string{"reject most at the leader"}, timeout: 2 * time.Minute, symptoms: []string{"real time: "}},
	{name: "early-ack", faults: []string{"kill all"}, timeout: 2 * time.Minute,
		symptoms: []string{"acknowledged write: ", "CONSISTENCY_TOKEN_IN_FUTURE", "does not exist", "real time: ", "TENANT_NOT_FOUND"}},
	{name: "no-sync", faults: []string{"power loss of all"}, timeout: 2 * time.Minute, disk: 192 << 20,
		symptoms: []string{"acknowledged write: ", "CONSISTENCY_TOKEN_IN_FUTURE", "real time: ", "CLUSTER_MISMATCH", "does not get ready", "TENANT_NOT_FOUND"}},
	{name: "cache-for-ever", faults: []string{"kill"}, timeout: time.Minute, symptoms: []string{"answer: "}},
	{name: "snapshot-drops", faults: []string{"kill"}, timeout: time.Minute, env: []string{"PEMBA_FAULT_SNAPSHOT_BYTES=32768"},
		symptoms: []string{"has a history that differs", "the state of ", "acknowledged write: ", "says false at revision", "exports ", "had the hash"}},
	{name: "local-horizon", faults: []string{"cut one pair"}, timeout: time.Minute, retention: 3 * time.Second,
		symptoms: []string{"the state of ", "had the hash"}},
	{name: "ignores-divergence in data", faults: []string{"flipped data"}, timeout: time.Minute, length: 3 * time.Second, symptoms: []string{"flipped bit: "}},
	{name: "ignores-divergence in an index", faults: []string{"flipped index"}, timeout: time.Minute, length: 3 * time.Second,
		symptoms: []string{"flipped bit: "}},
	{name: "no-wait", faults: []string{"lag", "cut incoming"}, timeout: time.Minute, symptoms: []string{"level: ", "new enemy"}},
	{name: "no-wait for tenants", faults: []string{"lag", "cut incoming"}, timeout: time.Minute, symptoms: []string{"check in tenant ", "tenant t"}},
	{name: "stale-any", faults: []string{"freeze"}, timeout: 2 * time.Minute, length: 30 * time.Second, checkConstantly: true, symptoms: []string{"staleness: "}},
	{name: "stale-any of watches", faults: []string{"cut one from the leader"}, timeout: 3 * time.Minute, length: 50 * time.Second, checkWatchDelay: true,
		symptoms: []string{"late watch: "}},
	{name: "keep-slow-leader", faults: []string{"degraded disk until the leader is replaced"}, timeout: time.Minute, length: 3 * time.Second,
		symptoms: []string{"the leader is not replaced"}},
	{name: "replace-keeps-expired", faults: []string{"all clocks jump ahead"}, timeout: time.Minute, length: 3 * time.Second,
		symptoms: []string{"time: a revocation"}},
	{name: "trusts-own-clock", faults: []string{"clocks jump"}, timeout: 3 * time.Minute, symptoms: []string{"time: a minority"}},
	{name: "trust-files", faults: []string{"damaged log of the leader"}, timeout: time.Minute, length: 4 * time.Second,
		symptoms: []string{"the damage has spread", "ended by itself"}},
	{name: "trust-any-node", faults: []string{"foreign node for the leader"}, timeout: time.Minute, length: 4 * time.Second,
		symptoms: []string{"the foreign node has accepted", "real time: ", "acknowledged write: "}},
	{name: "heartbeat-fast-path", timeout: 30 * time.Minute, length: time.Minute, faults: []string{"slow network", "restart the leader"},
		symptoms: []string{"two leaders: ", "acknowledged write: ", "has a history that differs", "the state of "}},
}

// TestHistory_CatchesBug tests the harness itself. For each known bug, it runs a cluster with that
// bug turned on and requires the harness to report it.
func TestHistory_CatchesBug(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Skip("takes minutes; set PEMBA_SIM")
	}
	for _, b := range knownBugs {
		t.Run(b.name, func(t *testing.T) {
			fault, _, _ := strings.Cut(b.name, " ")
			p := plan{
				setup: setup{
					program: buildProgram(t, true), nodes: cmp.Or(b.nodes, 3), cut: true,
					retention: b.retention, disk: b.disk, env: append(b.env, "PEMBA_FAULT="+fault),
				},
				seed: seed, length: cmp.Or(b.length, 8*time.Second), faults: b.faults,
				checkConstantly: b.checkConstantly, checkWatchDelay: b.checkWatchDelay, logf: t.Logf, quiet: true,
			}
			p.catch(t, b)
		})
	}
}

// catch executes p with one seed after another until a finding shows a symptom of b. It fails the
// test if that takes longer than b.timeout.
func (p plan) catch(t *testing.T, b knownBug) {
	t.Helper()
	began := time.Now()
	for ; time.Since(began) < b.timeout; p.seed++ {
		findings, err := p.execute(t.Context(), t.TempDir())
		stopOnError(t, err)
		for _, f := range findings {
			if slices.ContainsFunc(b.symptoms, func(sign string) bool { return strings.Contains(f, sign) }) {
				t.Logf("caught after %v, seed %d: %d findings, one is: %s", time.Since(began).Round(time.Second), p.seed, len(findings), f)
				return
			}
			t.Logf("seed %d: it may be something else: %s", p.seed, f)
		}
	}
	t.Errorf("got no matching finding within %v, want the bug to be caught", b.timeout)
}
