package opscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
	"github.com/pemba-authz/pemba/internal/system/gc"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server/restore"
	"github.com/pemba-authz/pemba/store/backup"
)

// NewBackupCommand returns the command "pemba backup" with its subcommands.
func NewBackupCommand(env *cli.Env) *cobra.Command {
	b := &backupOptions{env: env}
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "backup",
		Short: "Back up the whole cluster or one tenant to a file or bucket",
		Long: `Write an archive of the whole cluster at one revision: all tenants with their schemas and
tuples, and the IAM layer, whose secrets stay encrypted with its master key. Any node can
write it while it serves other requests. The audit trail is not included;
"pemba audit --follow" collects that.

With --tenant, the archive has only that tenant, for "pemba tenant restore". Nodes that use
a database support only single-tenant archives.

The archive is read back and verified before the command prints its location. If anything
fails, no archive is left behind. An existing file is not overwritten. In a directory or
bucket, the name contains the cluster, the time and the revision.

S3 credentials come from $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY, from
~/.aws/credentials, or from the machine's role.`,
		Example: `  pemba backup --out /var/backups
  pemba backup --out s3://backups/pemba --encrypt-to age1...
  pemba backup --tenant shop --out shop.backup
  pemba backup list /var/backups`,
		Args: cli.ExactArgs(0),
	}, b.run)

	f := cmd.Flags()
	f.StringVar(&b.out, "out", "", "write to this file, directory or bucket, `FILE|DIR|s3://BUCKET/PREFIX`")
	// This flag has no environment variable, because $PEMBA_TENANT would silently turn a full backup into a
	// single-tenant one.
	f.StringVar(&env.Tenant, "tenant", "", "back up only the tenant with this `NAME` (default: the whole cluster)")
	f.StringArrayVar(&b.encryptTo, "encrypt-to", nil, "encrypt the archive for this age `RECIPIENT`, age1...; repeatable")
	cli.AddEndpoint(cmd, &b.options)

	cmd.AddCommand(newBackupListCommand(env.IO), newBackupVerifyCommand(env.IO))
	return cmd
}

// backupOptions holds the flags of "pemba backup".
type backupOptions struct {
	env       *cli.Env
	out       string
	encryptTo []string
	options   backup.Options
}

// run streams an archive from a server to its destination. A goroutine receives the archive and passes
// it through a pipe to backup.Save, which stores and verifies it.
func (b *backupOptions) run(ctx context.Context, s *cli.Servers, _ []string) error {
	recipients, err := backup.ParseRecipients(b.encryptTo)
	if err != nil {
		return fmt.Errorf("--encrypt-to: %w", err)
	}
	storage, name, err := b.destination()
	if err != nil {
		return err
	}

	stream, pipeWriter := io.Pipe()
	received := make(chan error, 1)
	go func() {
		err := receiveBackup(ctx, s, b.env.Tenant, pipeWriter, b.env.NewProgress("MiB"))
		// If err is nil, the reader sees io.EOF.
		_ = pipeWriter.CloseWithError(err)
		received <- err
	}()

	copyArchive := func(w io.Writer, r *backup.Reader) error { return backup.Copy(w, r, recipients...) }
	archive, err := saveArchive(ctx, stream, storage, name, copyArchive)
	_ = stream.CloseWithError(err)
	if streamErr := <-received; cli.CodeOf(streamErr) != codes.OK {
		// Prefer the server's error, which is the root cause.
		return streamErr
	}
	if err != nil {
		return err
	}

	if b.env.JSON {
		return cli.PrintJSON(b.env.Out, archive)
	}
	_, err = fmt.Fprintln(b.env.Out, archive.Archive)
	return err
}

// saveArchive reads an archive from a stream and stores it. The copyArchive function does the copying, and
// may encrypt the data. If no name is given, it is derived from the archive's manifest.
func saveArchive(ctx context.Context, stream io.Reader, storage backup.Storage, name string,
	copyArchive func(io.Writer, *backup.Reader) error) (*savedJSON, error) {
	r, err := backup.NewReader(stream)
	if err != nil {
		return nil, err
	}
	if name == "" {
		name = r.Manifest.Name()
	}
	size, err := backup.Save(ctx, storage, name, func(w io.Writer) error { return copyArchive(w, r) })
	return &savedJSON{Archive: storage.Path(name), Size: size, Manifest: jsonManifest(&r.Manifest)}, err
}

// A savedJSON describes a saved archive in the output of --json.
type savedJSON struct {
	// Archive is the path or URL of the archive.
	Archive  string       `json:"archive"`
	Size     int64        `json:"size_bytes"`
	Manifest manifestJSON `json:"manifest"`
}

// A manifestJSON is the form in which --json prints a backup.Manifest. It is a separate type because the
// manifest's own JSON keys are fixed by the archive format.
type manifestJSON struct {
	ClusterID      string           `json:"cluster_id"`
	Incarnation    uint64           `json:"incarnation"`
	Revision       uint64           `json:"revision"`
	Time           time.Time        `json:"backup_time"`
	FeatureLevel   int              `json:"feature_level"`
	Version        string           `json:"version"`
	IsSingleTenant bool             `json:"single_tenant,omitempty"`
	MasterKey      string           `json:"master_key_fingerprint,omitempty"`
	IsEncrypted    bool             `json:"encrypted,omitempty"`
	Tuples         map[string]int64 `json:"tuple_counts,omitempty"`
}

func jsonManifest(m *backup.Manifest) manifestJSON {
	return manifestJSON{
		ClusterID:      m.Cluster,
		Incarnation:    m.Incarnation,
		Revision:       m.Revision,
		Time:           m.Time,
		FeatureLevel:   m.Level,
		Version:        m.Version,
		IsSingleTenant: m.Partial,
		MasterKey:      m.MasterKey,
		IsEncrypted:    m.Encrypted,
		Tuples:         m.Tuples,
	}
}

// destination returns the storage and the file name that --out selects. If --out is a directory or a bucket,
// the name is empty and is later derived from the archive's manifest.
func (b *backupOptions) destination() (storage backup.Storage, name string, err error) {
	dir := b.out
	if b.out == "" {
		return nil, "", errors.New("--out is missing: name a file, a directory or s3://BUCKET/PREFIX")
	}
	// Reject "-" instead of treating it as a file name. The user expects the archive on standard output, but
	// would get only the file's name there.
	if b.out == "-" {
		return nil, "", errors.New("--out -: an archive cannot go to standard output, because it is read back; name a file, a directory or s3://BUCKET/PREFIX")
	}
	if !backup.IsS3(b.out) && !strings.HasSuffix(b.out, "/") {
		switch info, err := os.Stat(b.out); {
		case errors.Is(err, os.ErrNotExist):
			dir, name = backup.Split(b.out)
		case err != nil:
			return nil, "", fmt.Errorf("--out: %w", err)
		case !info.IsDir():
			return nil, "", fmt.Errorf("--out: %s exists and is not overwritten; use another name or a directory", b.out)
		}
	}
	if !backup.IsS3(dir) {
		if _, err := os.Stat(dir); err != nil {
			return nil, "", fmt.Errorf("--out: %w", err)
		}
	}
	storage, err = backup.OpenStorage(dir, b.options)
	return storage, name, err
}

// receiveBackup requests an archive from a server and writes it to w. An empty tenant name selects the whole
// cluster.
func receiveBackup(ctx context.Context, s *cli.Servers, tenant string, w io.Writer, p *cli.Progress) error {
	var count int64
	stream := &client.Stream[pb.ClusterServiceClient, pb.BackupRequest, pb.BackupResponse]{
		Stub:   pb.NewClusterServiceClient,
		Method: pb.ClusterServiceClient.Backup,
		Handle: func(reply *pb.BackupResponse) error {
			n, err := w.Write(reply.GetData())
			count += int64(n)
			p.Show(count >> 20)
			return err
		},
	}
	defer func() { p.Done(count >> 20) }()
	stream.NextRequest = func() *pb.BackupRequest { return &pb.BackupRequest{OnlyTenant: tenant} }
	// A broken stream cannot be resumed, because a new call would produce an archive at a different revision.
	stream.Kind = client.Unrepeatable
	return cli.Receive(ctx, s, stream)
}

// archiveCommand sets up cmd to read archives directly, without a server, and returns cmd. The command's only
// argument is the location of the archives, which is passed to the given function.
func archiveCommand(stdio *cli.IO, cmd *cobra.Command, run func(ctx context.Context, stdio *cli.IO, location string, o backup.Options) error) *cobra.Command {
	f := &cli.ArchiveFlags{}
	cmd.Args = cli.ExactArgs(1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o, err := f.Read()
		if err != nil {
			return err
		}
		return run(cmd.Context(), stdio, args[0], o)
	}
	cmd.Flags().BoolVar(&stdio.JSON, "json", false, "print JSON")
	f.Add(cmd)
	return cmd
}

func newBackupListCommand(stdio *cli.IO) *cobra.Command {
	return archiveCommand(stdio, &cobra.Command{
		Use:   "list LOCATION",
		Short: "List the archives in a directory or bucket, oldest first",
		Long: `List the archives in a directory or bucket, oldest first. Their names end with ".backup".
This reads only the beginning of each archive; "pemba backup verify" reads all of it. The
number of tuples in an encrypted archive is known only with its --identity.`,
		Example: "  pemba backup list s3://backups/pemba",
	}, listBackups)
}

func listBackups(ctx context.Context, stdio *cli.IO, location string, o backup.Options) error {
	storage, err := backup.OpenStorage(location, o)
	if err != nil {
		return err
	}
	entries, err := backup.List(ctx, storage, o)
	if err != nil {
		return err
	}
	if stdio.JSON {
		for _, e := range entries {
			saved := savedJSON{Archive: storage.Path(e.Name), Size: e.Size, Manifest: jsonManifest(&e.Manifest)}
			if err := cli.PrintJSON(stdio.Out, entryJSON{savedJSON: saved, Error: errorText(e.Err)}); err != nil {
				return err
			}
		}
		return nil
	}
	table := cli.Table{Header: []string{"TIME", "REVISION", "TUPLES", "SIZE", "NAME"}}
	for _, e := range entries {
		if e.Err != nil {
			table.Add("-", "-", "-", numfmt.Bytes(e.Size), cli.Join(e.Name, ": ", cli.Bad.Text(cli.OneLine(e.Err.Error()))))
			continue
		}
		m := &e.Manifest
		table.Add(m.Time.Format(time.RFC3339), m.Revision, tuplesIn(m), numfmt.Bytes(e.Size), e.Name)
	}
	return table.Print(stdio.Out)
}

// An entryJSON is an archive in the output of "pemba backup list --json".
type entryJSON struct {
	savedJSON
	Error string `json:"error_message,omitempty"`
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// tuplesIn formats the total number of tuples in an archive. It returns "encrypted" if the count is unknown
// because the archive could not be decrypted.
func tuplesIn(m *backup.Manifest) string {
	if m.Tuples == nil {
		return "encrypted"
	}
	var sum int64
	for _, n := range m.Tuples {
		sum += n
	}
	return fmt.Sprint(sum)
}

func newBackupVerifyCommand(stdio *cli.IO) *cobra.Command {
	return archiveCommand(stdio, &cobra.Command{
		Use:   "verify ARCHIVE",
		Short: "Read a whole archive and report whether it can be restored",
		Long: `Verify the checksums of an archive, load it into memory as "pemba restore" does, and print
what it contains. Nothing is written. Without its --identity, only the checksums and the
version of an encrypted archive can be verified.`,
		Example: "  pemba backup verify nightly.backup",
	}, verifyBackup)
}

func verifyBackup(ctx context.Context, stdio *cli.IO, location string, o backup.Options) error {
	archive, err := backup.Open(ctx, location, o)
	if err != nil {
		return err
	}
	m := &archive.Manifest

	gc.Tune(gc.MemoryLimit())
	switch err := restore.Check(ctx, archive); {
	case errors.Is(err, backup.ErrEncrypted):
		fmt.Fprintln(stdio.Err, "note: the archive is encrypted, so only its checksums were verified; use --identity to verify that it can be restored")
	case err != nil:
		return err
	}

	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, jsonManifest(m))
	}

	var table cli.Table
	table.Add("cluster", m.Cluster)
	table.Add("revision", m.Revision)
	table.Add("time", m.Time.Format(time.RFC3339))
	table.Add("feature level", m.Level)
	table.Add("written by", "pemba "+m.Version)
	if m.Partial {
		table.Add("content", "one tenant")
	}
	if m.MasterKey != "" {
		table.Add("IAM master key", m.MasterKey)
	}
	table.Add("tuples", tuplesIn(m))
	return table.Print(stdio.Out)
}
