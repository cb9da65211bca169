package iamcmd

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newAPIKeyCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("api-key", "Manage API keys, fixed secrets with which service accounts call services",
		newAPIKeyListCommand(env), newAPIKeyGetCommand(env), newAPIKeyCreateCommand(env),
		newAPIKeyUpdateCommand(env), newAPIKeyDeleteCommand(env), newAPIKeyScopesCommand(env))
}

var newAPIKeys = iampb.NewApiKeyServiceClient

func newAPIKeyListCommand(env *cli.Env) *cobra.Command {
	var account string
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use:   "list",
		Short: "List the API keys of a service account, by default of the caller",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return printRows(env.IO, "ID SECRET SCOPES LAST-USED DESCRIPTION", func(token string) ([]*iampb.ApiKey, string, error) {
			r, err := newAPIKeys(s).List(ctx, &iampb.ListApiKeysRequest{ServiceAccountId: account, PageSize: pageSize, PageToken: token})
			return r.GetApiKeys(), r.GetNextPageToken(), err
		}, func(k *iampb.ApiKey) []string {
			return []string{k.GetId(), k.GetMaskedSecret(), scopesText(k), cmp.Or(timeText(k.GetLastUsedAt()), "never"), k.GetDescription()}
		})
	})
	accountArg.addFlag(cmd, &account, "account", "the service %s")
	return cmd
}

func scopesText(k *iampb.ApiKey) string { return strings.Join(k.GetScopes(), ",") }

// apiKeyFields returns the names and values that printFields shows for an API key.
func apiKeyFields(k *iampb.ApiKey) []string {
	return []string{
		"id", k.GetId(), "account", k.GetServiceAccountId(), "scopes", scopesText(k), "expires", timeText(k.GetExpiresAt()),
		"description", k.GetDescription(), "created", timeText(k.GetCreatedAt()), "last used", timeText(k.GetLastUsedAt()),
	}
}

func newAPIKeyGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "get", Short: "Print an API key without its secret"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			k, err := newAPIKeys(s).Get(ctx, &iampb.GetApiKeyRequest{ApiKeyId: args[0]})
			if err != nil {
				return err
			}
			return printFields(env.IO, k, apiKeyFields(k)...)
		})
}

// apiKeyFlags holds the flags for creating and updating an API key.
type apiKeyFlags struct {
	metadataFlags
	scopes []string
}

func (f *apiKeyFlags) add(cmd *cobra.Command) {
	f.cmd = cmd
	f.addExpiry(cmd)
	addDescriptionFlag(cmd, &f.description)
	cmd.Flags().StringSliceVar(&f.scopes, "scopes", nil, "`SCOPE,...` that limit what the key can be used for")
}

func newAPIKeyCreateCommand(env *cli.Env) *cobra.Command {
	var account string
	var o apiKeyFlags
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use: "create [--account ACCOUNT]", Short: "Create an API key for a service account; print its ID and secret",
		Long: `Create an API key for a service account; print its ID and secret. The secret cannot be
shown again. Callers of your services send it as "Authorization: Api-Key SECRET".
Without --scopes, the key has the default ones. "pemba iam api-key scopes" lists all.`,
		Example: "  pemba iam api-key create --account ci --scopes pemba.services",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		expires, err := o.expiry()
		if err != nil {
			return err
		}
		r, err := callMutation(ctx, s, "creating the API key", newAPIKeys, iampb.ApiKeyServiceClient.Create,
			&iampb.CreateApiKeyRequest{ServiceAccountId: account, Description: o.description, Scopes: o.scopes, ExpiresAt: expires})
		if err != nil {
			return err
		}
		return printFields(env.IO, r, "id", r.GetApiKey().GetId(), "secret", r.GetSecret())
	})
	accountArg.addFlag(cmd, &account, "account", "the service %s (default: the caller)")
	o.add(cmd)
	return cmd
}

func newAPIKeyUpdateCommand(env *cli.Env) *cobra.Command {
	var o apiKeyFlags
	cmd := authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "update", Short: "Change the description, scopes or expiry of an API key"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := o.mask("scopes")
			if err != nil {
				return err
			}
			expires, err := o.expiry()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "updating the API key", newAPIKeys, iampb.ApiKeyServiceClient.Update, &iampb.UpdateApiKeyRequest{
				ApiKeyId: args[0], UpdateMask: mask, Description: o.description, Scopes: o.scopes, ExpiresAt: expires,
			})
			return printOperation(env.IO, op, err)
		})
	o.add(cmd)
	return cmd
}

func newAPIKeyDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "delete", Short: "Delete an API key; services refuse it from then on"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			op, err := callOperation(ctx, s, "deleting the API key", newAPIKeys, iampb.ApiKeyServiceClient.Delete, &iampb.DeleteApiKeyRequest{ApiKeyId: args[0]})
			return printOperation(env.IO, op, err)
		})
}

func newAPIKeyScopesCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{Use: "scopes", Short: "List the scopes that API keys can have"},
		func(ctx context.Context, s *cli.Servers, _ []string) error {
			return printRows(env.IO, "SCOPE", func(token string) ([]*wrapperspb.StringValue, string, error) {
				r, err := newAPIKeys(s).ListScopes(ctx, &iampb.ListApiKeyScopesRequest{PageSize: pageSize, PageToken: token})
				var page []*wrapperspb.StringValue
				for _, scope := range r.GetScopes() {
					page = append(page, wrapperspb.String(scope))
				}
				return page, r.GetNextPageToken(), err
			}, func(scope *wrapperspb.StringValue) []string { return []string{scope.GetValue()} })
		})
}
