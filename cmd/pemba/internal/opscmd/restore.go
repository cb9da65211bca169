package opscmd

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/gc"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/server/restore"
	"github.com/pemba-authz/pemba/store/backup"
)

// restoreOptions holds the flags of "pemba restore".
type restoreOptions struct {
	env     *cli.Env
	dir, id string
	cli.ArchiveFlags
}

// NewRestoreCommand returns the command "pemba restore", which works on files and needs no server.
func NewRestoreCommand(env *cli.Env) *cobra.Command {
	r := &restoreOptions{env: env}
	cmd := &cobra.Command{
		Use:   "restore ARCHIVE",
		Short: "Create the first node of a new cluster from a backup",
		Long: `Create a node's data directory from a "pemba backup" archive, either a file or
s3://BUCKET/NAME. Then start the node; others can join it. To restore a single tenant into
a running cluster, use "pemba tenant restore".

The new cluster has its own ID. It can run alongside the old one, whose nodes cannot join
it, and rejects cursors, IAM tokens and logins issued before the restore. Consistency
tokens of the writes in the archive stay valid for "at least". Anything deleted after the
backup comes back, including IAM keys and access bindings.

The directory must be new or empty. Nothing is written if the archive is corrupt or needs a
different version of pemba.`,
		Example: `  pemba restore nightly.backup --data-dir /var/lib/pemba --node-id n1
  pemba restore s3://backups/pemba/NAME --data-dir drill --identity age.key`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args[0]) },
	}
	f := cmd.Flags()
	f.StringVar(&r.dir, "data-dir", "./pemba-data", "new data `DIRECTORY`")
	f.StringVar(&r.id, "node-id", "n1", "node ID; it cannot change for a data directory")
	f.BoolVar(&env.JSON, "json", false, "print JSON")
	r.Add(cmd)
	cli.FromEnv(cmd, "data-dir", "node-id")
	return cmd
}

func (r *restoreOptions) run(ctx context.Context, location string) error {
	if err := server.CheckNodeID(r.id); err != nil {
		return err
	}
	gc.Tune(gc.MemoryLimit())
	archive, err := r.Open(ctx, location)
	if err != nil {
		return err
	}
	log := r.env.NewLogger(slog.LevelWarn, false)
	restored, err := restore.CreateDataDir(ctx, archive, r.dir, r.id, log)
	if err != nil {
		return err
	}
	return r.report(&archive.Manifest, restored)
}

// report prints what was restored, and how to start the node.
func (r *restoreOptions) report(m *backup.Manifest, restored cluster.Restored) error {
	tenants, tuples := 0, int64(0)
	for name, n := range m.Tuples {
		// Do not count the server's own tenants, whose names begin with an underscore.
		if !tenantname.Name(name).IsReserved() {
			tenants++
			tuples += n
		}
	}
	if r.env.JSON {
		return cli.PrintJSON(r.env.Out, map[string]any{
			"cluster_id":             restored.ClusterID,
			"revision":               restored.Revision,
			"backup_time":            m.Time.UTC().Format(time.RFC3339),
			"tenant_count":           tenants,
			"tuple_count":            tuples,
			"master_key_fingerprint": m.MasterKey,
		})
	}
	for _, note := range r.notes(m) {
		fmt.Fprintln(r.env.Err, "note: "+note)
	}
	_, err := fmt.Fprintf(r.env.Out, `restored %s of %s, as of %s
cluster %s is a new one, separate from %s
start its first node with the usual flags, but without --join:
  pemba serve --data-dir %s --node-id %s
`, cli.TuplesText(int(tuples)), numfmt.Count(tenants, "tenant"), cli.ArchiveTime(m),
		restored.ClusterID, m.Cluster, cli.ShellWord(r.dir), cli.ShellWord(r.id))
	return err
}

func (r *restoreOptions) notes(m *backup.Manifest) []string {
	notes := []string{"what was deleted after the backup exists again, including access that was revoked; \"pemba audit\" of the old cluster lists the changes"}
	if m.MasterKey != "" {
		notes = append(notes,
			"IAM keys and access bindings that were deleted after the backup exist again, too; IAM tokens and logins from before are invalid",
			"to serve the IAM, the node needs --iam-master-key-file with the master key "+m.MasterKey)
	}
	return notes
}
