package iamcmd

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	quotapb "github.com/yandex-cloud/go-genproto/yandex/cloud/quotamanager/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newQuotaCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("quota", "Show the quotas of clouds and organizations; \"pemba iam admin quota\" sets them", newQuotaListCommand(env))
}

var newQuotas = quotapb.NewQuotaLimitServiceClient

func newQuotaListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use:     "list",
		Short:   "List the quotas of a cloud or an organization with their usage",
		Example: "  pemba iam quota list cloud/acme/shop",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		return printRows(env.IO, "QUOTA USAGE LIMIT", func(string) ([]*quotapb.QuotaLimit, string, error) {
			found, err := quotasOf(ctx, s, resource)
			if len(found) > 0 && cli.CodeOf(err) == codes.PermissionDenied {
				cli.PrintProblem(env.Err, "the quotas of some services are omitted: "+err.Error())
				err = nil
			}
			return found, "", err
		}, func(q *quotapb.QuotaLimit) []string {
			return []string{q.GetQuotaId(), numberText(q.GetUsage(), "unknown"), numberText(q.GetLimit(), "none")}
		})
	})
}

// quotasOf returns a resource's quotas for all services. If access to some services is denied, it returns the
// quotas that it could read, along with the first PermissionDenied error.
func quotasOf(ctx context.Context, s *cli.Servers, resource *iamv1.Resource) ([]*quotapb.QuotaLimit, error) {
	services, err := newQuotas(s).ListServices(ctx, &quotapb.ListServicesRequest{ResourceType: resource.GetKind(), PageSize: pageSize})
	if err != nil {
		return nil, err
	}
	var all []*quotapb.QuotaLimit
	var denied error
	for _, service := range services.GetServices() {
		r, err := newQuotas(s).List(ctx, &quotapb.ListQuotaLimitsRequest{
			Resource: &quotapb.Resource{Type: resource.GetKind(), Id: resource.GetId()},
			Service:  service.GetId(),
			PageSize: pageSize,
		})
		if cli.CodeOf(err) == codes.PermissionDenied {
			denied = cmp.Or(denied, err)
		} else if err != nil {
			return nil, err
		}
		all = append(all, r.GetQuotaLimits()...)
	}
	return all, denied
}

// numberText formats n, or returns the given placeholder if n is nil.
func numberText(n *wrapperspb.DoubleValue, absent string) string {
	if n == nil {
		return absent
	}
	return strconv.FormatFloat(n.GetValue(), 'f', -1, 64)
}

func newQuotaSetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg, textArg("QUOTA"), textArg("LIMIT")}, &cobra.Command{
		Use:   "quota",
		Short: "Limit how many resources a cloud or an organization contains",
		Long: `Limit how many resources of a kind a cloud or an organization contains. "none" removes the
limit. If there are more resources than the limit allows, they are kept, but no new ones
can be created. Only operators (the owners of the first organization) may do this.

The quota resource-manager.memory.size limits the memory of an organization, in bytes, as
"pemba tenant quota" does for a tenant.`,
		Example: "  pemba iam admin quota cloud/acme/shop iam.serviceAccounts.count 100",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		r := &iamv1.SetQuotaLimitRequest{Resource: resource, QuotaId: args[1]}
		if args[2] != "none" {
			limit, err := strconv.ParseInt(args[2], 10, 64)
			if err != nil {
				return fmt.Errorf("limit %q: expected a number or none", args[2])
			}
			r.Limit = &limit
		}
		reply, err := callMutation(ctx, s, "setting the limit", newAdmin, iamv1.AdminServiceClient.SetQuotaLimit, r)
		return printChange(env.IO, reply, err)
	})
}
