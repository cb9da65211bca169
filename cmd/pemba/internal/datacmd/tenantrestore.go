package datacmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/backup"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// tenantRestore restores one tenant of an archive into a running cluster.
type tenantRestore struct {
	env *cli.Env
	as  string
	cli.ArchiveFlags
}

func newTenantRestoreCommand(env *cli.Env) *cobra.Command {
	r := &tenantRestore{env: env}
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "restore ARCHIVE",
		Short: "Restore a tenant from a backup under a new name; print the consistency token",
		Long: `Restore one tenant into the running cluster from an archive of "pemba backup". The tenant
gets the new name --as; existing tenants do not change. Compare the two with "pemba tenant
diff".

All requests for the new tenant fail until it is complete, because a part of its tuples could
grant access that the others deny. If the command is interrupted, repeat it to continue, or
delete the new tenant.

Tuples keep their caveats and expiry times. The schema history and request IDs are not
restored. Consistency tokens of the writes in the archive stay valid for --at-least.

An OpenFGA store keeps its name, models, assertions and all tuples, which get new times.
OpenFGA clients reach it only if the tenant's name is a ULID.`,
		Example: `  pemba tenant restore nightly.backup --tenant shop --as shop-old
  pemba tenant diff shop-old shop`,
		Args: cli.ExactArgs(1),
	}, r.run)
	cmd.Flags().StringVar(&r.as, "as", "", "`NAME` of the restored tenant (default: the old one, which must not exist any more)")
	r.Add(cmd)
	return cmd
}

func (r *tenantRestore) run(ctx context.Context, s *cli.Servers, args []string) error {
	from := cmp.Or(r.env.Tenant, "default")
	to := cmp.Or(r.as, from)
	archive, err := r.Open(ctx, args[0])
	if err != nil {
		return err
	}
	if err := requireTenant(&archive.Manifest, from); err != nil {
		return err
	}
	data, err := loadTenant(ctx, archive, from)
	if err != nil {
		return err
	}
	v, err := data.View(from, 0)
	if err != nil {
		return err
	}
	schema, _, _ := v.Record(store.SchemaRecord)
	var tuples int64
	for _, n := range v.Shapes() {
		tuples += n
	}
	source := sourceOf(&archive.Manifest, from)
	begin := &pb.BeginRestoreRequest{Tenant: to, Source: source, Schema: string(schema), Tokens: authz.NewestTokens(data, v)}
	if st, ok := authz.StoreAt(v); ok {
		begin.Store = &pb.Store{Name: st.Name, CreateTime: timestamppb.New(st.Created)}
	}
	if _, err := cli.Call(ctx, s.Retrying, pb.NewTenantServiceClient, pb.TenantServiceClient.BeginRestore, begin); cli.CodeOf(err) == codes.AlreadyExists && r.as == "" {
		return &cli.HintError{Err: err, Hint: "existing tenants do not change; restore it under a new name with --as"}
	} else if err != nil {
		return err
	}
	token, err := r.load(ctx, s, v, to, source, tuples)
	if err != nil {
		return &cli.HintError{Err: err, OnSignal: true,
			Hint: fmt.Sprintf("repeat the command to continue, or give up with: pemba tenant delete %s --yes", cli.ShellWord(to))}
	}
	if r.env.JSON {
		return cli.PrintJSON(r.env.Out, map[string]any{"tenant": to, "tuples": tuples, "token": token})
	}
	fmt.Fprintf(r.env.Err, "restored %s of tenant %s as %s, as of %s\n", cli.TuplesText(int(tuples)), from, to, cli.ArchiveTime(&archive.Manifest))
	if to != from {
		fmt.Fprintf(r.env.Err, "see what has changed since: pemba tenant diff %s %s\n", cli.ShellWord(to), cli.ShellWord(from))
	}
	_, err = fmt.Fprintln(r.env.Out, token)
	return err
}

func requireTenant(m *backup.Manifest, name string) error {
	if strings.HasPrefix(name, "_") {
		return fmt.Errorf("tenant %q is reserved and can be restored only with the whole cluster", name)
	}
	if _, ok := m.Tuples[name]; ok {
		return nil
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Tuples)), func(s string) bool { return strings.HasPrefix(s, "_") })
	const limit = 10
	more := ""
	if len(names) > limit {
		names, more = names[:limit], ", ..."
	}
	return fmt.Errorf("the archive has no tenant %q; it has %s%s", name, strings.Join(names, ", "), more)
}

// loadTenant loads one tenant of an archive.
func loadTenant(ctx context.Context, a *backup.Archive, name string) (*store.Store, error) {
	snapshot, err := a.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer snapshot.Close()
	s := store.New(store.Options{})
	return s, s.RestoreTenant(snapshot, name)
}

// sourceOf identifies the data of a tenant in an archive, so that a restore can continue only
// with the same data.
func sourceOf(m *backup.Manifest, tenant string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d %s", m.Cluster, m.Incarnation, m.Revision, tenant))
	return fmt.Sprintf("%x", sum[:16])
}

// load imports the models and tuples at v, behind those of an interrupted run, and opens the tenant.
func (r *tenantRestore) load(ctx context.Context, s *cli.Servers, v store.View, to, source string, tuples int64) (token string, err error) {
	for m, assertions := range authz.ModelsAt(v) {
		model := &pb.StoreModel{Id: m.ID, Original: m.Original, Schema: m.Schema, Assertions: assertions}
		request := &pb.ImportStoreRequest{Tenant: to, Restoring: true, Model: model}
		if _, err := cli.Call(ctx, s.Retrying, pb.NewTenantServiceClient, pb.TenantServiceClient.ImportStore, request); err != nil {
			return "", err
		}
	}
	if tuples > 0 {
		env := *r.env
		env.Tenant = to
		t := &importer{
			env: &env, servers: s, options: &importOptions{id: source, resume: true, batch: defaultBatch, restoring: true},
			input: updatesAt(v), progress: r.env.NewProgress("tuples"),
		}
		err := t.run(ctx)
		t.progress.Done(int64(t.durable))
		if err != nil {
			return "", err
		}
	}
	finish := &pb.FinishRestoreRequest{Tenant: to, Source: source, Tuples: uint64(tuples)}
	reply, err := cli.Call(ctx, s.Retrying, pb.NewTenantServiceClient, pb.TenantServiceClient.FinishRestore, finish)
	return reply.GetToken(), err
}

// updatesAt returns all tuples at v. Their order does not matter, because the tenant is closed until it is complete.
func updatesAt(v store.View) updateSource {
	return func(visit func(update) error) error {
		for t := range v.Tuples(tuple.Filter{}) {
			if err := visit(updateOf(t, pb.Update_OPERATION_TOUCH)); err != nil {
				return err
			}
		}
		return nil
	}
}
