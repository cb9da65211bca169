package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

var newTokens = iampb.NewIamTokenServiceClient

func newTokenCommand(env *cli.Env) *cobra.Command {
	var account string
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create or revoke an IAM token",
		Long: `Create an IAM token for the service account of --iam-key-file and print it. It is valid
for up to 12 hours. --service-account creates one for another service account, which requires
the permission iam.serviceAccounts.createToken on that account.`,
		Example: `  export PEMBA_IAM_TOKEN=$(pemba iam token --iam-key-file owner.json)
  pemba iam token --service-account ci`,
		Args: cli.ExactArgs(0),
	}

	id := addIdentityFlags(env, cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, _ []string) error {
		created, err := authenticate(ctx, env, s, id)
		if err == nil {
			ctx = withIAMToken(ctx, created.GetIamToken())
			err = newResolver(ctx, s).commandLine(cmd, nil, nil)
		}
		if err == nil && account != "" {
			created, err = newTokens(s.Retrying()).CreateForServiceAccount(ctx, &iampb.CreateIamTokenForServiceAccountRequest{ServiceAccountId: account})
		}
		return explainMissingIAM(printToken(env.IO, created, err))
	})

	accountArg.addFlag(cmd, &account, "service-account", "the service %s that gets the token")
	cmd.AddCommand(newTokenRevokeCommand(env))
	return cmd
}

func printToken(stdio *cli.IO, created *iampb.CreateIamTokenResponse, err error) error {
	switch {
	case err != nil:
		return err
	case stdio.JSON:
		return cli.PrintSparseMessage(stdio.Data(), created)
	}
	_, err = fmt.Fprintln(stdio.Data(), created.GetIamToken())
	return err
}

func newTokenRevokeCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke TOKEN",
		Short: "Revoke an IAM token",
		Long: `Revoke an IAM token on all nodes; "-" reads it from standard input. No permission is
needed besides the token itself.`,
		Args: cli.ExactArgs(1),
	}
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.AddTLSFlags(cmd)
	cmd.RunE = env.WithServers(func(ctx context.Context, s *cli.Servers, args []string) error {
		token, err := tokenArgument(env.IO, args[0])
		if err != nil {
			return err
		}
		if err := env.CheckTransport("IAM token", s.Addrs); err != nil {
			return err
		}
		reply, err := callMutation(ctx, s, "revoking the token", newTokens, iampb.IamTokenServiceClient.Revoke, &iampb.RevokeIamTokenRequest{IamToken: token})
		return explainMissingIAM(printChange(env.IO, reply, err))
	})
	return cmd
}

// tokenArgument returns the token in an argument. If the argument is "-", it reads the token from
// standard input.
func tokenArgument(stdio *cli.IO, arg string) (string, error) {
	if arg != "-" {
		return checkToken(arg)
	}
	data, err := stdio.ReadFile(arg)
	if err != nil {
		return "", err
	}
	return checkToken(string(data))
}

// checkToken trims the white space around an IAM token, and checks that it can be sent in a header.
func checkToken(text string) (string, error) {
	token := strings.TrimSpace(text)
	if _, err := cli.CheckKey("", token); err != nil || token == "" {
		return "", errors.New("the IAM token contains spaces or other characters that a token cannot have; \"pemba iam token\" prints a valid one")
	}
	return token, nil
}
