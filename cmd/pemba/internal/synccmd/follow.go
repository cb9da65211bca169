package synccmd

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/dbsync"
)

func newFollowCommand(env *cli.Env) *cobra.Command {
	f := &followCommand{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "follow NAME",
		Short: "Continuously sync tuples from a PostgreSQL database",
		Long: `Become the only writer of the relations in the sync NAME, compare them with the database, and
then follow its changes until interrupted. The database stores the sync's definition and
triggers from "pemba sync sql", and the follower detects when they change.
` + urlHelp + `

Up to 10,000 tuples (and 2 MiB) change atomically, from one snapshot of the database to a later
one. Larger changes revoke access first; if no order is safe, the follower warns at startup.

The first follower binds the sync to its cluster and tenant; see "pemba sync bind". A second
follower stands by and takes over within seconds. The command exits with code 2 at startup if the
credentials are wrong, the sync is bound to another destination, or it is not installed. After any
other failure, the follower retries.

A relation with missing or disabled triggers is compared in full every few seconds. The follower
holds back every change that may grant access while a query fails or is blocked, while a row that
may revoke access cannot be converted to a tuple, while pemba is full, or while deletions wait for
--max-delete. That includes removals from a relation that both grants and denies, such as a team
that can be banned. More than 100 deletions that may grant access are held back if they exceed a
percentage of the relation: 90% for a committed DELETE, and otherwise, as after TRUNCATE, 5%, or
50% for a link that arrows follow to both grant and deny. In a relation's first comparison, 5%
applies to all deletions.`,
		Example:     "  pemba sync follow shop --admin-addr :9090",
		Annotations: map[string]string{cli.LongRunning: "true"},
		Args:        cli.ExactArgs(1),
	}, cli.Retrying(f.run))

	f.database.add(cmd)
	addOverrideFlags(cmd, &f.overrides)
	flags := cmd.Flags()
	flags.DurationVar(&f.compareEvery, "compare-interval", time.Hour, "interval between full comparisons of all tuples")
	flags.DurationVar(&f.takeover, "takeover-timeout", 5*time.Second, "how long other followers wait for this one if it is unresponsive")
	flags.StringVar(&f.adminAddr, "admin-addr", "", "serve /metrics, /healthz and /readyz over plain HTTP on `HOST:PORT`")
	flags.StringVar(&f.logFormat, "log-format", "text", "log `FORMAT`: text or json")
	return cmd
}

// followCommand implements "pemba sync follow" and holds its flags.
type followCommand struct {
	env                    *cli.Env
	database               databaseFlags
	overrides              dbsync.Overrides
	compareEvery, takeover time.Duration
	adminAddr, logFormat   string
}

func (f *followCommand) run(ctx context.Context, s *cli.Servers, args []string) error {
	if err := f.checkFlags(); err != nil {
		return err
	}
	name := args[0]
	if err := checkName(name); err != nil {
		return err
	}
	log := f.env.NewLogger(slog.LevelInfo, f.logFormat == "json" || f.env.JSON)
	follower := dbsync.NewFollower(s.Client, dbsync.FollowerConfig{
		Name:             name,
		Database:         f.database.config,
		MaxDelete:        f.overrides.MaxDelete,
		AllowNewDatabase: f.overrides.AllowNewDatabase,
		CompareEvery:     f.compareEvery,
		Takeover:         f.takeover,
		Log:              log,
	})
	if f.adminAddr != "" {
		stop, err := serveAdmin(f.adminAddr, newAdminHandler(name, follower.Status, f.env.LogMetrics()), log)
		if err != nil {
			return err
		}
		defer stop()
	}
	return s.WrapError(follower.Run(ctx))
}

func (f *followCommand) checkFlags() error {
	const shortest = 100 * time.Millisecond
	switch {
	case f.compareEvery < shortest:
		return fmt.Errorf("--compare-interval %s: use at least %s", f.compareEvery, shortest)
	case f.takeover < shortest:
		return fmt.Errorf("--takeover-timeout %s: use at least %s", f.takeover, shortest)
	case f.logFormat != "text" && f.logFormat != "json":
		return fmt.Errorf("--log-format %q: expected text or json", f.logFormat)
	}
	return checkOverrides(f.overrides)
}
