package opscmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/commitlog"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
)

// An upgradeCheck holds the flags of "pemba cluster upgrade-check" and collects its results.
type upgradeCheck struct {
	env     *cli.Env
	config  string
	backups string
	cli.ArchiveFlags

	// supported is the highest feature level that this program supports.
	supported int

	results []upgradeResult
	// failed is set if any check has found a problem.
	failed bool
}

// An upgradeResult is the outcome of one check.
type upgradeResult struct {
	Name    string     `json:"name"`
	State   checkState `json:"state"`
	Message string     `json:"message"`
}

type checkState string

const (
	checkOK      checkState = "ok"
	checkFailed  checkState = "failed"
	checkSkipped checkState = "skipped"
)

// text returns the result as the user reads it.
func (r upgradeResult) text() cli.Text {
	switch r.State {
	case checkFailed:
		return cli.Bad.Text("PROBLEM: " + r.Message)
	case checkSkipped:
		return cli.Plain.Text("not checked: " + r.Message)
	}
	return cli.Plain.Text(r.Message)
}

func newUpgradeCheckCommand(env *cli.Env) *cobra.Command {
	u := &upgradeCheck{env: env, supported: store.FeatureLevel}
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "upgrade-check",
		Short: "Check whether a running cluster can be upgraded to this version",
		Long: `Run this command with the new version while the cluster runs the old one. It compares the
versions and feature levels, checks a node's configuration as "pemba config check" does,
loads the latest archive with the new version and compiles all its schemas, and reports
how long a rollback remains possible. It changes nothing. The exit code is 1 if the
upgrade would fail.`,
		Example: `  ./pemba-new cluster upgrade-check --config /etc/pemba/pemba.yaml --backups s3://backups/pemba`,
		Args:    cli.ExactArgs(0),
	}, u.run)
	f := cmd.Flags()
	f.StringVar(&u.config, "config", "", "`FILE` with a node's configuration")
	f.StringVar(&u.backups, "backups", "", "directory or bucket with archives, `DIR|s3://BUCKET/PREFIX`")
	u.Add(cmd)
	cli.OnlyWith(cmd, cli.Setting{Flag: "backups"}, "identity", "s3-endpoint")
	return cmd
}

func (u *upgradeCheck) run(ctx context.Context, s *cli.Servers, _ []string) error {
	node, err := internalpb.NewNodeInfoServiceClient(s.Retrying()).Discover(ctx, &internalpb.DiscoverRequest{})
	if err != nil {
		return err
	}
	if err := member.CheckProtocol(int(node.GetProtocolVersion())); err != nil {
		// Stop here. Feature levels are not comparable across protocols, so the remaining checks would be
		// misleading.
		u.fail("format", "%v", err)
		return u.print()
	}
	status, err := clusterStatus(ctx, s, &pb.GetStatusRequest{IncludeNodes: true})
	if err != nil {
		return err
	}
	u.compareVersions(status)
	u.checkConfig(ctx)
	u.checkArchive(ctx, status.GetClusterId())
	u.report("rollback", "%s", u.rollbackText(status))
	return u.print()
}

// report records the result of the named check.
func (u *upgradeCheck) report(name, format string, args ...any) {
	u.results = append(u.results, upgradeResult{name, checkOK, fmt.Sprintf(format, args...)})
}

// skip records that the named check was skipped, with advice on how to enable it.
func (u *upgradeCheck) skip(name, advice string) {
	u.results = append(u.results, upgradeResult{name, checkSkipped, advice})
}

// fail records a result that would make the upgrade fail.
func (u *upgradeCheck) fail(name, format string, args ...any) {
	u.failed = true
	u.results = append(u.results, upgradeResult{name, checkFailed, fmt.Sprintf(format, args...)})
}

// print prints the results. If a check has failed, it returns an error that sets the exit status to 1.
func (u *upgradeCheck) print() error {
	if u.env.JSON {
		if err := cli.PrintJSON(u.env.Out, map[string]any{"ok": !u.failed, "checks": u.results}); err != nil {
			return err
		}
	} else {
		var table cli.Table
		for _, r := range u.results {
			table.Add(r.Name, r.text())
		}
		if err := table.Print(u.env.Out); err != nil {
			return err
		}
	}
	if u.failed {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// compareVersions reports the versions of the nodes, the health of the cluster and its feature level.
func (u *upgradeCheck) compareVersions(r *pb.GetStatusResponse) {
	var versions []string
	for _, n := range r.GetNodes() {
		if n.GetReachable() {
			versions = append(versions, n.GetVersion())
		}
	}
	slices.Sort(versions)
	u.report("versions", "%s; this binary is %s", strings.Join(slices.Compact(versions), ", "), cli.VersionText())
	if why := strings.Join(healthCriteria{ignored: []string{string(commitlog.ProblemKeysMismatch)}}.obstacles(r), "; "); why != "" {
		u.fail("cluster", "%s; upgrade only a healthy cluster", why)
	} else {
		u.report("cluster", "healthy (nodes: %d)", len(r.GetNodes()))
	}
	if level := int(r.GetFeatureLevel()); level > u.supported {
		u.fail("level", "the cluster has feature level %d, and this binary supports only %d: it is older", level, u.supported)
	} else {
		u.report("level", "%d, this binary supports %d", level, u.supported)
	}
}

// rollbackText describes how long an upgrade of the cluster can still be rolled back.
func (u *upgradeCheck) rollbackText(r *pb.GetStatusResponse) string {
	switch {
	case int(r.GetFeatureLevel()) >= u.supported:
		return "open: the feature level does not change"
	case len(r.GetNodes()) < 2 && !usesDatabase(r):
		return "none: a single node cannot return to the previous version after it has started with this one; make a backup first"
	case r.GetFeatureLevelHeld():
		return "open until you run \"pemba cluster hold-feature-level --release\""
	}
	return fmt.Sprintf("open until all nodes are upgraded; then the feature level rises to %d within seconds. To keep rollback possible, "+
		"run \"pemba cluster hold-feature-level\" when the first node is upgraded", u.supported)
}

// checkConfig runs "pemba config check" on the file in --config.
func (u *upgradeCheck) checkConfig(ctx context.Context) {
	const name = "configuration"
	if u.config == "" {
		u.skip(name, "use --config, or \"pemba config check\" with a node's variables")
		return
	}
	cmd := newConfigCheckCommand(&cli.IO{Out: io.Discard, Err: u.env.Err})
	cli.Strict(cmd)
	cmd.SilenceErrors = true
	cmd.SilenceUsage = true
	cmd.SetArgs([]string{"--config", u.config})
	if err := cmd.ExecuteContext(ctx); err != nil {
		u.fail(name, "%s", cli.OneLine(err.Error()))
		return
	}
	u.report(name, "%s is valid", u.config)
}

// checkArchive checks that this binary can load the cluster's newest backup from --backups.
func (u *upgradeCheck) checkArchive(ctx context.Context, cluster string) {
	const name = "archive"
	if u.backups == "" {
		u.skip(name, "use --backups")
		return
	}
	path, m, schemas, err := u.loadLatest(ctx, cluster)
	if err != nil {
		u.fail(name, "%s", cli.OneLine(err.Error()))
		return
	}
	u.report(name, "%s of %s is readable; all schemas compile (%d)", path, m.Time.UTC().Format(time.RFC3339), schemas)
}

// loadLatest loads the newest archive of a cluster and compiles its schemas.
func (u *upgradeCheck) loadLatest(ctx context.Context, cluster string) (path string, m *backup.Manifest, schemas int, err error) {
	o, err := u.Read()
	if err != nil {
		return "", nil, 0, err
	}
	path, err = backup.NewestOfCluster(ctx, u.backups, cluster, o)
	if err != nil {
		return "", nil, 0, err
	}
	if path == "" {
		return "", nil, 0, fmt.Errorf("there is no archive of this cluster in %s; make one with \"pemba backup\"", u.backups)
	}
	archive, err := u.Open(ctx, path)
	if err != nil {
		return "", nil, 0, err
	}
	loaded := store.New(store.Options{})
	if err := archive.Restore(ctx, loaded); err != nil {
		return "", nil, 0, err
	}
	schemas, err = compileSchemas(ctx, loaded)
	return path, &archive.Manifest, schemas, err
}
