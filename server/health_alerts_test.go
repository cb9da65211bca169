//go:build external

package server

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// A faultyNode is a node whose disk, memory and clock a test can make unhealthy.
type faultyNode struct {
	config Config
	// stop ends the node.
	stop func()
	// free is the free space of its disk, used the size of its data, and ahead the error of its wall clock.
	free, used, ahead atomic.Int64
	// disk blocks the writes of its log while it is locked.
	disk sync.RWMutex
}

type patientLog struct {
	raft.LogStore
	disk *sync.RWMutex
}

func (l patientLog) StoreLogs(logs []*raft.Log) error {
	l.disk.RLock()
	defer l.disk.RUnlock()
	return l.LogStore.StoreLogs(logs)
}

// newFaultyNodes returns the voters of a new cluster, which have not started yet.
func newFaultyNodes(t *testing.T, count int) []*faultyNode {
	var all []*faultyNode
	var join []string
	for i := range count {
		p := &faultyNode{}
		p.free.Store(1 << 40)
		began := time.Now()
		p.config = Config{
			NodeID: fmt.Sprint("n", i+1), Addr: freeport.Addr(), DataDir: t.TempDir(), Log: discard, MemoryLimit: 1 << 30, ShutdownTimeout: time.Second,
			Telemetry: TelemetryConfig{AdminAddr: freeport.Addr()}, Cluster: ClusterConfig{RaftAddr: freeport.Addr()},
			changeCluster: func(c *cluster.Config) {
				c.FreeDisk = func() (int64, int64, error) { return p.free.Load(), 1 << 40, nil }
				c.MemoryUsed = func(bool) int64 { return p.used.Load() }
				c.Now = func() int64 { return time.Now().UnixNano() + p.ahead.Load() }
				c.Mono = func() int64 { return int64(time.Since(began)) }
				c.WrapLog = func(l raft.LogStore) raft.LogStore { return patientLog{l, &p.disk} }
			},
		}
		all, join = append(all, p), append(join, p.config.Addr)
	}
	for _, p := range all {
		if count > 1 {
			p.config.Cluster.Join, p.config.Cluster.BootstrapExpect = join, count
		}
	}
	return all
}

// adjust adds a change of the node's Raft configuration.
func (n *faultyNode) adjust(change func(*cluster.Config)) *faultyNode {
	first := n.config.changeCluster
	n.config.changeCluster = func(c *cluster.Config) {
		first(c)
		change(c)
	}
	return n
}

// start starts the node, and does not wait for it.
func (n *faultyNode) start(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		s, err := Open(ctx, n.config)
		if err == nil {
			<-ctx.Done()
			_ = s.Close() // an unhealthy node may fail to close
		} else if ctx.Err() == nil {
			t.Errorf("start %s: %v", n.config.NodeID, err)
		}
	})
	n.stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(n.stop)
}

// startAll starts the nodes, and waits until they are ready.
func startAll(t *testing.T, all ...*faultyNode) []*faultyNode {
	for _, p := range all {
		p.start(t)
	}
	for _, p := range all {
		harness.Eventually(t, p.config.NodeID+" is ready", func() bool { return t.Failed() || p.admin("/readyz") == "ok\n" })
	}
	if t.Failed() {
		t.FailNow()
	}
	return all
}

// startSingle starts a cluster of one node. change, if set, alters the node first.
func startSingle(t *testing.T, change func(*faultyNode)) *faultyNode {
	p := newFaultyNodes(t, 1)[0]
	if change != nil {
		change(p)
	}
	return startAll(t, p)[0]
}

func startOnDatabase(t *testing.T, db *pgtest.Database) *faultyNode {
	return startSingle(t, func(p *faultyNode) {
		p.config.DataDir, p.config.Cluster, p.config.Database = "", ClusterConfig{}, DatabaseConfig{URL: db.OwnerURL}
	})
}

// fetch returns the body of an HTTP response, or "" if there is none, and whether the request has succeeded.
func fetch(method, url, body string) (text string, ok bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	request := harness.Must(http.NewRequestWithContext(ctx, method, "http://"+url, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer ops")
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", false
	}
	defer reply.Body.Close()
	data, err := io.ReadAll(reply.Body)
	return string(data), err == nil && reply.StatusCode == http.StatusOK
}

func (n *faultyNode) admin(path string) string {
	text, _ := fetch(http.MethodGet, n.config.Telemetry.AdminAddr+path, "")
	return text
}

func (n *faultyNode) call(method, body string) (text string, ok bool) {
	return fetch(http.MethodPost, n.config.Addr+"/pemba.v1."+method, body)
}

// must retries a call until it succeeds.
func (n *faultyNode) must(t *testing.T, method, body string) {
	t.Helper()
	harness.Eventually(t, method+" succeeds", func() bool {
		_, ok := n.call(method, body)
		return ok
	})
}

const faultyNodeSchema = `{"schema": "definition user {} definition doc { relation viewer: user }"}`

// grants returns a request that writes count tuples, whose IDs begin with prefix.
func grants(prefix string, count int) string {
	const update = `{"operation":"OPERATION_TOUCH","tuple":{"object":{"type":"doc","id":"PREFIX%d"},"relation":"viewer","subject":{"type":"user","id":"ann"}}}`
	var updates []string
	for i := range count {
		updates = append(updates, fmt.Sprintf(strings.Replace(update, "PREFIX", prefix, 1), i))
	}
	return `{"updates":[` + strings.Join(updates, ",") + `]}`
}

// problems returns the distinct problems in the node's status, as the labels of their alerts.
func (n *faultyNode) problems() []string {
	var status struct {
		Problems []struct{ Cause, Severity, NodeID string }
	}
	text, _ := n.call("ClusterService/GetStatus", `{"include_nodes":true}`)
	_ = json.Unmarshal([]byte(text), &status) // on error, the caller retries
	found := map[string]bool{}
	for _, p := range status.Problems {
		severity := strings.ToLower(strings.TrimPrefix(p.Severity, "SEVERITY_"))
		found[strings.Replace(fmt.Sprintf("{cause=%q,severity=%q,node_id=%q}", p.Cause, severity, p.NodeID), `,node_id=""`, "", 1)] = true
	}
	return slices.Sorted(maps.Keys(found))
}

var problemSample = regexp.MustCompile(`(?m)^pemba_problem\{(cause="\w+"),(node_id="\w*"),(severity="\w+").* 1$`)

// problemsIn is like faultyNode.problems, but reads the metrics. If the two differ, the node's state has
// changed in between.
func problemsIn(metrics string) []string {
	found := map[string]bool{}
	for _, m := range problemSample.FindAllStringSubmatch(metrics, -1) {
		found[strings.Replace("{"+m[1]+","+m[3]+","+m[2]+"}", `,node_id=""`, "", 1)] = true
	}
	return slices.Sorted(maps.Keys(found))
}

// wantAlerts evaluates the shipped alert rules on ten minutes of these metrics, and checks that exactly the
// given problems fire.
func wantAlerts(t *testing.T, metrics string, problems []string) {
	t.Helper()
	type object = map[string]any
	series := []object{{"series": `up{job="pemba",instance="n"}`, "values": "1x10"}}
	for line := range strings.Lines(metrics) {
		if at := strings.LastIndexByte(line, ' '); strings.HasPrefix(line, "pemba_") {
			series = append(series, object{"series": line[:at], "values": strings.Replace(strings.TrimSpace(line[at:]), "e+", "e", 1) + "x10"})
		}
	}
	var samples []object
	for _, labels := range problems {
		samples = append(samples, object{"labels": labels, "value": 1})
	}
	check := object{"expr": `group by (cause, severity, node_id) (ALERTS{alertstate="firing"})`, "eval_time": "10m", "exp_samples": samples}
	file := filepath.Join(t.TempDir(), "test.yml")
	harness.WriteFile(t, file, string(harness.Must(json.Marshal(object{
		"rule_files": []string{harness.Must(filepath.Abs("../deploy/prometheus/pemba.rules.yml"))},
		"tests":      []object{{"interval": "1m", "input_series": series, "promql_expr_test": []object{check}}},
	}))))
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("the alerts differ from the status (%v):\n%s", err, out)
	}
}

// withKeys gives a node a keys file with the key "ops" and additional lines.
func withKeys(t *testing.T, lines ...string) func(*faultyNode) {
	return func(p *faultyNode) {
		p.config.KeysFile = writeFile(t, append(lines, nameAndHash("ops", "ops")+" scopes=all", "")...)
		p.config.Cluster.AllowPlaintext = true
	}
}

func startWithSync(t *testing.T) *faultyNode {
	p := startSingle(t, nil)
	p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
	p.must(t, "SyncService/RegisterSync", `{"name":"shop","shapes":["doc#viewer@user"]}`)
	return p
}

// startAndStop starts three voters, stops the last ones, and returns the first.
func startAndStop(t *testing.T, stopped int) *faultyNode {
	all := startAll(t, newFaultyNodes(t, 3)...)
	for _, p := range all[3-stopped:] {
		p.stop()
	}
	return all[0]
}

func startWithHangingDisk(t *testing.T) *faultyNode {
	p := startSingle(t, nil)
	p.disk.Lock()
	t.Cleanup(p.disk.Unlock)
	go p.call("SchemaService/WriteSchema", faultyNodeSchema) // ends with its timeout
	return p
}

func startWithCertificate(t *testing.T, daysLeft int) *faultyNode {
	ca := testcerts.New(t)
	cert, key := ca.IssueBetween("node", 2, time.Now().AddDate(-1, 0, 0), time.Now().AddDate(0, 0, daysLeft))
	return startSingle(t, func(p *faultyNode) {
		p.config.Cluster.TLSCert, p.config.Cluster.TLSKey, p.config.Cluster.TLSCA, p.config.Cluster.TLSNames = cert, key, ca.File, []string{"node"}
	})
}

// problemCases maps each cause to a function that provokes it and returns the node to query.
var problemCases = map[commitlog.Cause]func(*testing.T) *faultyNode{
	commitlog.ProblemVoterUnreachable: func(t *testing.T) *faultyNode { return startAndStop(t, 1) },
	commitlog.ProblemNoLeader:         func(t *testing.T) *faultyNode { return startAndStop(t, 2) },
	commitlog.ProblemDataStale:        func(t *testing.T) *faultyNode { return startAndStop(t, 2) },
	commitlog.ProblemTwoVoters:        func(t *testing.T) *faultyNode { return startAll(t, newFaultyNodes(t, 2)...)[0] },
	commitlog.ProblemNodeUnreachable: func(t *testing.T) *faultyNode {
		p := startSingle(t, nil)
		startSingle(t, func(reader *faultyNode) {
			reader.config.NodeID, reader.config.Cluster.Nonvoter, reader.config.Cluster.Join = "n2", true, []string{p.config.Addr}
		}).stop()
		return p
	},
	commitlog.ProblemCatchingUp: func(t *testing.T) *faultyNode {
		p := newFaultyNodes(t, 3)[0]
		p.start(t)
		return p
	},
	commitlog.ProblemLagging: func(t *testing.T) *faultyNode {
		p := startSingle(t, nil)
		reader := startSingle(t, func(reader *faultyNode) {
			reader.config.NodeID, reader.config.Cluster.Nonvoter, reader.config.Cluster.Join = "n2", true, []string{p.config.Addr}
		})
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		// The nonvoter falls behind again and again, but not for so long that it becomes stale.
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		wg.Go(func() {
			for t.Context().Err() == nil {
				reader.disk.Lock()
				p.call("TupleService/Write", grants("a", 1))
				select {
				case <-time.After(9 * time.Second):
				case <-t.Context().Done():
				}
				reader.disk.Unlock()
				<-time.After(2 * time.Second)
			}
		})
		return p
	},
	commitlog.ProblemKeysMismatch: func(t *testing.T) *faultyNode {
		all := newFaultyNodes(t, 3)
		withKeys(t, nameAndHash("app", "app")+" scopes=check")(all[0])
		withKeys(t)(all[1])
		withKeys(t)(all[2])
		return startAll(t, all...)[0]
	},
	commitlog.ProblemTenantNearTupleLimit: func(t *testing.T) *faultyNode {
		p := startSingle(t, func(p *faultyNode) { p.adjust(func(c *cluster.Config) { c.Store.MaxVersions = 1000 }) })
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		p.must(t, "TupleService/Write", grants("a", 900))
		return p
	},
	commitlog.ProblemBackupFailed: func(t *testing.T) *faultyNode {
		return startSingle(t, func(p *faultyNode) { p.config.Backup.To = filepath.Join(t.TempDir(), "missing") })
	},
	commitlog.ProblemBackupOverdue: func(t *testing.T) *faultyNode {
		dir := t.TempDir()
		p := startSingle(t, func(p *faultyNode) { p.config.Backup.To = dir })
		harness.Eventually(t, "the first backup", func() bool { return strings.Contains(p.admin("/metrics"), "pemba_backup_size_bytes") })
		harness.NoError(t, os.RemoveAll(dir))
		p.ahead.Store(int64(72 * time.Hour))
		return p
	},
	commitlog.ProblemSyncFaulty: startWithSync,
	commitlog.ProblemSyncLagging: func(t *testing.T) *faultyNode {
		p := startWithSync(t)
		p.ahead.Store(int64(2 * time.Minute))
		return p
	},
	commitlog.AlarmClockSkew: func(t *testing.T) *faultyNode {
		p := startAll(t, newFaultyNodes(t, 3)...)[0]
		p.ahead.Store(int64(time.Minute))
		return p
	},
	commitlog.AlarmFileCorrupt: func(t *testing.T) *faultyNode {
		p := startSingle(t, func(p *faultyNode) { p.adjust(func(c *cluster.Config) { c.VerifyInterval = time.Second }) })
		harness.WriteFile(t, filepath.Join(p.config.DataDir, "node.json"), "damage")
		return p
	},
	commitlog.AlarmDataDiverged: func(t *testing.T) *faultyNode {
		all := newFaultyNodes(t, 2)
		for _, p := range all {
			p.adjust(func(c *cluster.Config) { c.VerifyInterval = time.Second })
		}
		// One voter rejects a write that the other applies.
		all[1].adjust(func(c *cluster.Config) { c.Store.MaxVersions = 100 })
		p := startAll(t, all...)[0]
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		p.call("TupleService/Write", grants("a", 200))
		return p
	},
	commitlog.AlarmAuditRetentionShort: func(t *testing.T) *faultyNode {
		p := startSingle(t, func(p *faultyNode) { p.adjust(func(c *cluster.Config) { c.AuditMaxSize = 16 << 10 }) })
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		// These records fill more than one file of 8 MiB. The node deletes that file within a minute.
		for range 150 {
			p.must(t, "TupleService/Write", grants(strings.Repeat(rand.Text(), 30), 100))
		}
		return p
	},
	commitlog.AlarmDiskSlow:      startWithHangingDisk,
	commitlog.AlarmWritesStalled: startWithHangingDisk,
	commitlog.AlarmDiskFull: func(t *testing.T) *faultyNode {
		all := startAll(t, newFaultyNodes(t, 3)...)
		all[0].free.Store(1 << 20)
		all[1].must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		all[0].stop()
		all[0].start(t)
		return all[0]
	},
	commitlog.AlarmDiskLow:   func(t *testing.T) *faultyNode { return startSingle(t, func(p *faultyNode) { p.free.Store(1e9) }) },
	commitlog.AlarmMemoryLow: func(t *testing.T) *faultyNode { return startSingle(t, func(p *faultyNode) { p.used.Store(550 << 20) }) },
	commitlog.AlarmMemoryFull: func(t *testing.T) *faultyNode {
		p := startSingle(t, nil)
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		p.used.Store(640 << 20)
		return p
	},
	commitlog.AlarmSnapshotFailed: func(t *testing.T) *faultyNode {
		p := startSingle(t, func(p *faultyNode) { p.adjust(func(c *cluster.Config) { c.SnapshotBytes = 10_000 }) })
		snapshots := filepath.Join(p.config.DataDir, "snapshots")
		harness.NoError(t, os.RemoveAll(snapshots))
		harness.WriteFile(t, snapshots, "")
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		p.must(t, "TupleService/Write", grants(strings.Repeat("a", 100), 500))
		return p
	},
	commitlog.AlarmForeignNode: func(t *testing.T) *faultyNode {
		all := startAll(t, newFaultyNodes(t, 3)...)
		for _, p := range all {
			p.stop()
		}
		startSingle(t, func(stranger *faultyNode) {
			stranger.config.Addr, stranger.config.Cluster.RaftAddr = all[2].config.Addr, all[2].config.Cluster.RaftAddr
		})
		all[0].start(t)
		return all[0]
	},
	commitlog.AlarmReloadFailed: func(t *testing.T) *faultyNode {
		p := startSingle(t, withKeys(t))
		replaceFile(t, p.config.KeysFile, nameAndHash("ops", "ops")+" scopes=all", "cert:billing scopes=chek")
		return p
	},
	commitlog.AlarmCredentialExpiring:        func(t *testing.T) *faultyNode { return startWithCertificate(t, 10) },
	commitlog.AlarmCertificateExpiryImminent: func(t *testing.T) *faultyNode { return startWithCertificate(t, 1) },
	commitlog.ProblemDatabaseUnavailable: func(t *testing.T) *faultyNode {
		server := pgtest.Start(t)
		p := startOnDatabase(t, server.NewDatabase(t))
		server.Kill(t)
		return p
	},
	commitlog.ProblemEdgeTenantUnavailable: func(t *testing.T) *faultyNode {
		node := startSingle(t, nil)
		return startSingle(t, func(p *faultyNode) {
			p.config.DataDir, p.config.Cluster = "", ClusterConfig{}
			p.config.Edge = EdgeConfig{Follow: []string{node.config.Addr}, Tenants: []string{"default", "missing"}}
		})
	},
	commitlog.AlarmNoSynchronousStandby: func(t *testing.T) *faultyNode {
		g := pgtest.StartGroup(t, pgtest.GroupConfig{Standbys: 1})
		p := startOnDatabase(t, g.Primary.NewDatabase(t))
		g.Primary.Set(t, "synchronous_standby_names", "")
		return p
	},
	commitlog.AlarmDatabaseWritesLost: func(t *testing.T) *faultyNode {
		server := pgtest.Start(t)
		p := startOnDatabase(t, server.NewDatabase(t))
		backup := server.Backup(t)
		p.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		backup.RestoreOnNewTimeline(t)
		p.must(t, "TenantService/CreateTenant", `{"name":"later"}`)
		p.call("SchemaService/ReadSchema", `{"consistency":{"latest":{}}}`)
		return p
	},
	commitlog.AlarmTenantCorrupt: func(t *testing.T) *faultyNode {
		db := pgtest.Start(t).NewDatabase(t)
		writer := startOnDatabase(t, db)
		writer.must(t, "SchemaService/WriteSchema", faultyNodeSchema)
		writer.stop()
		db.Exec(t, `UPDATE pemba_log.entries SET data = data || 'x'::bytea WHERE tenant = 'default'`)
		p := startOnDatabase(t, db)
		p.call("SchemaService/ReadSchema", "{}")
		return p
	},
}

// unreadyCases lists the cases in which the node stops serving.
var unreadyCases = []commitlog.Cause{
	commitlog.ProblemNoLeader, commitlog.ProblemDatabaseUnavailable, commitlog.ProblemDataStale, commitlog.ProblemCatchingUp,
	commitlog.AlarmClockSkew, commitlog.AlarmDiskFull,
}

func TestProblems_StatusAlertsAndReadinessAgree(t *testing.T) {
	for _, kind := range commitlog.Kinds() {
		cause := kind.Cause
		t.Run(string(cause), func(t *testing.T) {
			t.Parallel()
			produce, ok := problemCases[cause]
			if !ok {
				t.Fatal("the cause has no case")
			}
			p := produce(t)
			var problems []string
			var metrics, readiness string
			defer func() { t.Logf("the last problems were %v, and /readyz said %q", problems, readiness) }()
			harness.Eventually(t, "the status lists the cause, and /readyz agrees", func() bool {
				problems = p.problems()
				metrics, readiness = p.admin("/metrics"), p.admin("/readyz")
				agrees := readiness == "ok\n"
				if slices.Contains(unreadyCases, cause) {
					isMisleading := strings.Contains(readiness, "catching_up") && cause != commitlog.ProblemCatchingUp
					agrees = strings.Contains(readiness, string(cause)+": ") && !isMisleading
				}
				// A node that finds a node of another cluster is still waiting for its own cluster.
				agrees = agrees || cause == commitlog.AlarmForeignNode
				return agrees && strings.Contains(fmt.Sprint(problems), fmt.Sprintf("%q", cause)) && slices.Equal(problems, problemsIn(metrics))
			})
			wantAlerts(t, metrics, problems)
		})
	}
}

func TestProblems_HealthyClusterHasNoneAfterARollingRestart(t *testing.T) {
	t.Parallel()
	all := startAll(t, newFaultyNodes(t, 3)...)
	for _, p := range all {
		p.stop()
		startAll(t, p)
	}
	var metrics string
	harness.Eventually(t, "no problem is left", func() bool {
		metrics = all[0].admin("/metrics")
		return metrics != "" && len(problemsIn(metrics))+len(all[0].problems()) == 0
	})
	wantAlerts(t, metrics, nil)
}

// lists reports whether the node's status has a problem with this cause and severity.
func (n *faultyNode) lists(cause commitlog.Cause, severity commitlog.Severity) bool {
	return strings.Contains(fmt.Sprint(n.problems()), fmt.Sprintf("cause=%q,severity=%q", cause, severity))
}

func TestProblems_BackupsThatNeverSucceedBecomeCritical(t *testing.T) {
	t.Parallel()
	p := problemCases[commitlog.ProblemBackupFailed](t)
	harness.Eventually(t, "the first backup fails", func() bool { return p.lists(commitlog.ProblemBackupFailed, commitlog.Warning) })
	p.stop()
	p.ahead.Store(int64(47 * time.Hour))
	startAll(t, p)
	if p.lists(commitlog.ProblemBackupOverdue, commitlog.Critical) {
		t.Error("got backup_overdue within two periods, want only a warning")
	}
	p.ahead.Store(int64(49 * time.Hour))
	harness.Eventually(t, "the problem is critical", func() bool { return p.lists(commitlog.ProblemBackupOverdue, commitlog.Critical) })
}

func TestProblems_EdgeMonitorsItsClientCertificate(t *testing.T) {
	t.Parallel()
	ca := testcerts.New(t)
	cert, key := ca.IssueBetween("edge", 2, time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour))
	p := newFaultyNodes(t, 1)[0]
	p.config.DataDir, p.config.Cluster = "", ClusterConfig{}
	p.config.Edge = EdgeConfig{Follow: []string{freeport.Addr()}, Tenants: []string{"default"}, TLSCA: ca.File, TLSClientCert: cert, TLSClientKey: key}
	p.start(t)
	isOverdue := func() bool {
		return strings.Contains(fmt.Sprint(problemsIn(p.admin("/metrics"))), string(commitlog.AlarmCertificateExpiryImminent))
	}
	harness.Eventually(t, "the edge reports its certificate", isOverdue)
	ca.Issue("edge", 3)
	harness.Eventually(t, "the renewal clears the problem", func() bool { return !isOverdue() })
}
