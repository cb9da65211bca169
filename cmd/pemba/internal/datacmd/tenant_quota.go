package datacmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func newTenantQuotaCommand(env *cli.Env) *cobra.Command {
	var maxSize string
	cmd := env.ClusterCommand(&cobra.Command{
		Use:   "quota NAME",
		Short: "Show or set a tenant's memory quota",
		Long: `Print the size of a tenant and its quota. --max-size sets the quota, so that one tenant
cannot fill the store. A tenant without its own quota has the server's --default-tenant-quota.

The size is an estimate of the memory for the tenant's tuples, names, history, metadata,
recent request IDs and compiled schemas. At its quota, writes that add data fail with
TENANT_QUOTA_EXCEEDED, and so do writes beyond twice the quota in one hour. Stored tuples can always
be deleted, and bans may exceed the quota by an eighth. For an IAM organization, set the
quota resource-manager.memory.size with "pemba iam admin quota".`,
		Example: `  pemba tenant quota acme --max-size 500MiB
  pemba tenant quota acme --max-size default`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		quota, err := tenantQuota(ctx, s, args[0], maxSize)
		if err != nil {
			return err
		}
		return printTenantQuota(env.IO, quota)
	})
	cmd.Flags().StringVar(&maxSize, "max-size", "", "set the quota to a `SIZE` such as 500MiB, to none, or back to default")
	return cmd
}

// tenantQuota returns the named tenant's memory quota. If maxSize is not empty, it first sets the quota to
// that size.
func tenantQuota(ctx context.Context, s *cli.Servers, name, maxSize string) (*pb.TenantQuota, error) {
	request := &pb.SetTenantQuotaRequest{Tenant: name}
	switch maxSize {
	case "":
		query := &pb.GetTenantQuotaRequest{Tenant: name}
		reply, err := pb.NewTenantServiceClient(s).GetTenantQuota(ctx, query)
		return reply.GetQuota(), err
	case "none":
		request.Quota = &pb.SetTenantQuotaRequest_Unlimited{Unlimited: true}
	case "default":
		request.Quota = &pb.SetTenantQuotaRequest_UseDefault{UseDefault: true}
	default:
		var size cli.ByteSize
		if err := size.Set(maxSize); err != nil {
			return nil, fmt.Errorf("--max-size: %w, none or default", err)
		}
		request.Quota = &pb.SetTenantQuotaRequest_MaxSizeBytes{MaxSizeBytes: int64(size)}
	}
	reply, err := pb.NewTenantServiceClient(s).SetTenantQuota(ctx, request)
	if err != nil {
		return nil, s.WrapWriteError(err, "it is unknown whether the limit was set; setting it again is safe")
	}
	return reply.GetQuota(), nil
}

func printTenantQuota(stdio *cli.IO, quota *pb.TenantQuota) error {
	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{
			"size_bytes":     quota.GetSizeBytes(),
			"max_size_bytes": quota.GetMaxSizeBytes(),
			"is_default":     quota.GetIsDefault(),
		})
	}
	text := "none"
	if quota.GetMaxSizeBytes() > 0 {
		text = numfmt.Bytes(quota.GetMaxSizeBytes())
	}
	if quota.GetIsDefault() {
		text += " (default)"
	}
	fmt.Fprintln(stdio.Out, "size ", numfmt.Bytes(quota.GetSizeBytes()))
	_, err := fmt.Fprintln(stdio.Out, "quota", text)
	return err
}
