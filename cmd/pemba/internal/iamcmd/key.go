package iamcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/credential"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newKeyCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("key", "Manage authorized keys, with which service accounts get IAM tokens",
		newKeyListCommand(env), newKeyGetCommand(env), newKeyCreateCommand(env), newKeyDeleteCommand(env))
}

var newKeys = iampb.NewKeyServiceClient

func newKeyListCommand(env *cli.Env) *cobra.Command {
	var account string
	cmd := authenticatedCommand(env, nil, &cobra.Command{Use: "list", Short: "List the keys of a service account, by default of the caller"},
		func(ctx context.Context, s *cli.Servers, _ []string) error {
			return printRows(env.IO, "ID ALGORITHM CREATED DESCRIPTION", func(token string) ([]*iampb.Key, string, error) {
				r, err := newKeys(s).List(ctx, &iampb.ListKeysRequest{ServiceAccountId: account, PageSize: pageSize, PageToken: token})
				return r.GetKeys(), r.GetNextPageToken(), err
			}, func(k *iampb.Key) []string {
				return []string{k.GetId(), k.GetKeyAlgorithm().String(), timeText(k.GetCreatedAt()), k.GetDescription()}
			})
		})
	accountArg.addFlag(cmd, &account, "account", "the service %s")
	return cmd
}

func newKeyGetCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{Use: "get", Short: "Print a public key"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			k, err := newKeys(s).Get(ctx, &iampb.GetKeyRequest{KeyId: args[0]})
			if err != nil {
				return err
			}
			err = printFields(env.IO, k, "id", k.GetId(), "account", k.GetServiceAccountId(), "algorithm", k.GetKeyAlgorithm().String(),
				"description", k.GetDescription(), "created", timeText(k.GetCreatedAt()))
			// The JSON output already contains the public key.
			if err != nil || env.JSON {
				return err
			}
			_, err = fmt.Fprint(env.Out, k.GetPublicKey())
			return err
		})
}

func newKeyCreateCommand(env *cli.Env) *cobra.Command {
	var account, out, description string
	bits := keyBits(2048)
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use: "create [--account ACCOUNT] --out FILE", Short: "Create a key for a service account; print its ID",
		Long: `Create a key for a service account. It is created on this machine and written to a new
file that only you can read; the server gets the public key. Yandex Cloud's tools accept
this key file.`,
		Example: "  pemba iam key create --account ci --out ci.json",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		f, err := newKeyFile(out, int(bits))
		if err != nil {
			return err
		}
		r, err := callMutation(ctx, s, "adding the key", newAdmin, iamv1.AdminServiceClient.AddKey,
			&iamv1.AddKeyRequest{ServiceAccountId: account, Description: description, PublicKey: f.key.PublicKey})
		if err != nil {
			f.discard()
			return err
		}
		f.key.ID = r.GetKeyId()
		f.key.ServiceAccountID = r.GetServiceAccountId()
		f.key.CreatedAt = r.GetCreatedAt().AsTime()
		if err := f.complete(); err != nil {
			return err
		}
		return printCreatedID(env.IO, r, r.GetKeyId())
	})
	accountArg.addFlag(cmd, &account, "account", "the service %s (default: the caller)")
	cmd.Flags().StringVar(&out, "out", "", "new `FILE` for the key")
	addDescriptionFlag(cmd, &description)
	cmd.Flags().Var(&bits, "bits", "size of the key: 2048 or 4096")
	return requireFlags(cmd, "out")
}

func newKeyDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a key and invalidate the tokens that were created with it",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "deleting the key", newKeys, iampb.KeyServiceClient.Delete, &iampb.DeleteKeyRequest{KeyId: args[0]})
		return printOperation(env.IO, op, err)
	})
}

// keyBits is the value of the flag for the size of an RSA key.
type keyBits int

func (b *keyBits) String() string { return fmt.Sprint(int(*b)) }

func (b *keyBits) Type() string { return "BITS" }

func (b *keyBits) Set(text string) error {
	switch strings.TrimSpace(text) {
	case "2048":
		*b = 2048
	case "4096":
		*b = 4096
	default:
		return credential.ErrKeyBits
	}
	return nil
}
