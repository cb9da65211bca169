package iamcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	awspb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newAccessKeyCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("access-key", "Manage AWS-compatible keys, with which service accounts sign requests",
		newAccessKeyListCommand(env), newAccessKeyGetCommand(env), newAccessKeyCreateCommand(env), newAccessKeyUpdateCommand(env), newAccessKeyDeleteCommand(env),
		newAccessKeyEphemeralCommand(env))
}

var newAccessKeys = awspb.NewAccessKeyServiceClient

func newAccessKeyListCommand(env *cli.Env) *cobra.Command {
	var account string
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use:   "list",
		Short: "List the static keys of a service account, by default of the caller",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return printRows(env.IO, "ID KEY_ID CREATED LAST_USED DESCRIPTION", func(token string) ([]*awspb.AccessKey, string, error) {
			r, err := newAccessKeys(s).List(ctx, &awspb.ListAccessKeysRequest{ServiceAccountId: account, PageSize: pageSize, PageToken: token})
			return r.GetAccessKeys(), r.GetNextPageToken(), err
		}, func(k *awspb.AccessKey) []string {
			return []string{k.GetId(), k.GetKeyId(), timeText(k.GetCreatedAt()), timeText(k.GetLastUsedAt()), k.GetDescription()}
		})
	})
	accountArg.addFlag(cmd, &account, "account", "the service %s")
	return cmd
}

func newAccessKeyGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "get", Short: "Print what is known about a static key"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			k, err := newAccessKeys(s).Get(ctx, &awspb.GetAccessKeyRequest{AccessKeyId: args[0]})
			if err != nil {
				return err
			}
			return printFields(env.IO, k, "id", k.GetId(), "key_id", k.GetKeyId(), "account", k.GetServiceAccountId(), "description", k.GetDescription(),
				"created", timeText(k.GetCreatedAt()), "last_used", timeText(k.GetLastUsedAt()))
		})
}

func newAccessKeyCreateCommand(env *cli.Env) *cobra.Command {
	r := &awspb.CreateAccessKeyRequest{}
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use: "create", Short: "Create a static key for a service account and print it",
		Long: `Create a static key for a service account and print it in the format of
~/.aws/credentials. The secret cannot be shown again.`,
		Example: `  (umask 077; echo "[ci]"; pemba iam access-key create --account ci) >> ~/.aws/credentials`,
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		created, err := callMutation(ctx, s, "creating the access key", newAccessKeys, awspb.AccessKeyServiceClient.Create, r)
		if err != nil {
			return err
		}
		return printCredentials(env.IO, created, "# access key "+created.GetAccessKey().GetId(), created.GetAccessKey().GetKeyId(), created.GetSecret(), "")
	})
	accountArg.addFlag(cmd, &r.ServiceAccountId, "account", "the service %s (default: the caller)")
	addDescriptionFlag(cmd, &r.Description)
	return cmd
}

// printCredentials prints a key in the format of ~/.aws/credentials, or the whole reply with --json.
// session is empty for a static key.
func printCredentials(stdio *cli.IO, reply proto.Message, comment, id, secret, session string) error {
	if stdio.JSON {
		return cli.PrintSparseMessage(stdio.Out, reply)
	}
	text := fmt.Sprintf("%s\naws_access_key_id = %s\naws_secret_access_key = %s\n", comment, id, secret)
	if session != "" {
		text += "aws_session_token = " + session + "\n"
	}
	_, err := fmt.Fprint(stdio.Out, text)
	return err
}

func newAccessKeyUpdateCommand(env *cli.Env) *cobra.Command {
	var meta metadataFlags
	cmd := authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "update", Short: "Change the description of a static key"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			mask, err := meta.mask()
			if err != nil {
				return err
			}
			op, err := callOperation(ctx, s, "changing the access key", newAccessKeys, awspb.AccessKeyServiceClient.Update,
				&awspb.UpdateAccessKeyRequest{AccessKeyId: args[0], UpdateMask: mask, Description: meta.description})
			return printOperation(env.IO, op, err)
		})
	meta.cmd = cmd
	addDescriptionFlag(cmd, &meta.description)
	return cmd
}

func newAccessKeyDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a static key; signatures with it are refused from then on",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "deleting the access key", newAccessKeys, awspb.AccessKeyServiceClient.Delete,
			&awspb.DeleteAccessKeyRequest{AccessKeyId: args[0]})
		return printOperation(env.IO, op, err)
	})
}

func newAccessKeyEphemeralCommand(env *cli.Env) *cobra.Command {
	r := &awspb.CreateEphemeralAccessKeyRequest{}
	var lifetime time.Duration
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use: "create-ephemeral", Short: "Create an ephemeral key and print it",
		Long: `Create a key for up to 12 hours and print it in the format of ~/.aws/credentials. It ends
with the IAM token that this command uses, and is not stored. --for creates a key for another
service account, which requires the permission iam.serviceAccounts.createToken on that account.`,
		Example: "  pemba iam access-key create-ephemeral --session backup --valid-for 1h",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		if lifetime != 0 {
			r.Duration = durationpb.New(lifetime)
		}
		created, err := awspb.NewTemporaryAccessKeyServiceClient(s.Retrying()).CreateEphemeral(ctx, r)
		if err != nil {
			return err
		}
		return printCredentials(env.IO, created, "# until "+timeText(created.GetExpiresAt()),
			created.GetAccessKeyId(), created.GetSecret(), created.GetSessionToken())
	})
	accountArg.addFlag(cmd, &r.SubjectId, "for", "the service %s that gets the key (default: the caller)")
	cmd.Flags().StringVar(&r.SessionName, "session", "pemba", "`NAME` of the session, which services can log")
	cmd.Flags().DurationVar(&lifetime, "valid-for", 0, "lifetime, at least 15m (default: that of the IAM token)")
	return cmd
}
