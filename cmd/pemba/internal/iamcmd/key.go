package iamcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	iampb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	awspb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	operationpb "github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

var (
	newKeys       = iampb.NewKeyServiceClient
	newAPIKeys    = iampb.NewApiKeyServiceClient
	newAccessKeys = awspb.NewAccessKeyServiceClient
)

// These are the values of --type.
const (
	authorizedKey = "authorized"
	apiKey        = "api"
	staticKey     = "static"
	ephemeralKey  = "ephemeral"
)

func newKeyCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("key", "Manage the keys of service accounts: authorized keys, API keys and AWS-compatible keys",
		newKeyListCommand(env), newKeyCreateCommand(env), newKeyDeleteCommand(env))
}

// A storedKey is a protobuf message that describes an authorized key, an API key or a static key.
type storedKey interface {
	identifiedMessage
	GetCreatedAt() *timestamppb.Timestamp
	GetLastUsedAt() *timestamppb.Timestamp
	GetDescription() string
}

func newKeyListCommand(env *cli.Env) *cobra.Command {
	var only string
	cmd := authenticatedCommand(env, arguments{accountArg.optional()}, &cobra.Command{
		Use:   "list",
		Short: "List a service account's keys (default: the caller's)",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		types := []string{authorizedKey, apiKey, staticKey}
		if only != "" {
			types = []string{only}
		}
		// Each key type needs a different permission. If listing one type fails, still print the keys of the
		// other types.
		var keys []storedKey
		var failure error
		for _, typ := range types {
			for token, isFirst := "", true; isFirst || token != ""; isFirst = false {
				page, next, err := keyPage(ctx, s, typ, optionalArg(args), token)
				keys = append(keys, page...)
				failure = cmp.Or(failure, err)
				token = next
			}
		}
		err := printRows(env.IO, "ID TYPE CREATED LAST_USED DETAILS DESCRIPTION", func(string) ([]storedKey, string, error) { return keys, "", nil }, keyCells)
		return cmp.Or(failure, err)
	})
	cmd.Flags().StringVar(&only, "type", "", "only keys of this `TYPE`: authorized, api or static")
	return cmd
}

// keyPage fetches one page of an account's keys of the given type.
func keyPage(ctx context.Context, s *cli.Servers, typ, account, token string) (page []storedKey, next string, err error) {
	switch typ {
	case authorizedKey:
		r, err := newKeys(s).List(ctx, &iampb.ListKeysRequest{ServiceAccountId: account, PageSize: pageSize, PageToken: token})
		return storedKeys(r.GetKeys()), r.GetNextPageToken(), err
	case apiKey:
		r, err := newAPIKeys(s).List(ctx, &iampb.ListApiKeysRequest{ServiceAccountId: account, PageSize: pageSize, PageToken: token})
		return storedKeys(r.GetApiKeys()), r.GetNextPageToken(), err
	case staticKey:
		r, err := newAccessKeys(s).List(ctx, &awspb.ListAccessKeysRequest{ServiceAccountId: account, PageSize: pageSize, PageToken: token})
		return storedKeys(r.GetAccessKeys()), r.GetNextPageToken(), err
	}
	return nil, "", fmt.Errorf("--type %q: expected authorized, api or static", typ)
}

func storedKeys[K storedKey](keys []K) (out []storedKey) {
	for _, k := range keys {
		out = append(out, k)
	}
	return out
}

func keyCells(key storedKey) []string {
	var typ, details string
	switch k := key.(type) {
	case *iampb.Key:
		typ = authorizedKey
		details = k.GetKeyAlgorithm().String()
	case *iampb.ApiKey:
		typ = apiKey
		details = k.GetMaskedSecret()
	case *awspb.AccessKey:
		typ = staticKey
		details = k.GetKeyId()
	}
	return []string{key.GetId(), typ, timeText(key.GetCreatedAt()), cmp.Or(timeText(key.GetLastUsedAt()), "never"), details, key.GetDescription()}
}

// keyOptions holds the flags of "pemba iam key create".
type keyOptions struct {
	metadataFlags
	typ, account string
	out          string
	bits         keyBits
	scopes       []string
	session      string
	lifetime     time.Duration
}

func newKeyCreateCommand(env *cli.Env) *cobra.Command {
	options := &keyOptions{bits: 2048}
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use:   "create [--service-account ACCOUNT] [--type TYPE]",
		Short: "Create a key for a service account",
		Long: `Create a key for a service account. Its secret cannot be shown again. The types are:

  authorized  An RSA key, which clients exchange for IAM tokens. It is created on this machine
              and written to a new file that only you can read, in Yandex Cloud's format.
  api         A fixed secret, which callers send as "Authorization: Api-Key SECRET".
  static      An AWS-compatible key, printed in the format of ~/.aws/credentials.
  ephemeral   An AWS-compatible key that is not stored, and expires with this command's IAM token.
              For another account, it requires the permission iam.serviceAccounts.createToken.`,
		Example: `  pemba iam key create --service-account ci --out ci.json
  pemba iam key create --service-account ci --type api --scopes pemba.services
  (umask 077; echo "[ci]"; pemba iam key create --service-account ci --type static) >> ~/.aws/credentials`,
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		switch options.typ {
		case authorizedKey:
			return options.createAuthorized(ctx, env.IO, s)
		case apiKey:
			return options.createAPIKey(ctx, env.IO, s)
		case staticKey:
			return options.createStatic(ctx, env.IO, s)
		case ephemeralKey:
			return options.createEphemeral(ctx, env.IO, s)
		}
		return fmt.Errorf("--type %q: expected authorized, api, static or ephemeral", options.typ)
	})
	options.cmd = cmd

	f := cmd.Flags()
	accountArg.addFlag(cmd, &options.account, "service-account", "the service %s (default: the caller)")
	f.StringVar(&options.typ, "type", authorizedKey, "`TYPE` of the key: authorized, api, static or ephemeral")
	addDescriptionFlag(cmd, &options.description)

	f.StringVar(&options.out, "out", "", "new `FILE` for the key")
	f.Var(&options.bits, "bits", "key size: 2048 or 4096")
	cli.OnlyWith(cmd, cli.Setting{Flag: "type", Value: authorizedKey}, "out", "bits")

	f.StringSliceVar(&options.scopes, "scopes", nil, "`SCOPES` that limit what the key can be used for; \"pemba iam catalog scopes\" lists them")
	options.addExpiry(cmd)
	cli.OnlyWith(cmd, cli.Setting{Flag: "type", Value: apiKey}, "scopes", "expires-at")

	f.StringVar(&options.session, "session", "pemba", "`NAME` of the session, which services can log")
	f.DurationVar(&options.lifetime, "duration", 0, "expire the key after this `DURATION`, at least 15m (default: as long as the IAM token)")
	cli.OnlyWith(cmd, cli.Setting{Flag: "type", Value: ephemeralKey}, "session", "duration")
	return cmd
}

func (o *keyOptions) createAuthorized(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	if o.out == "" {
		return cli.UsageError(o.cmd, "--out is missing")
	}
	f, err := newKeyFile(o.out, int(o.bits))
	if err != nil {
		return err
	}
	r, err := callMutation(ctx, s, "adding the key", newAdmin, iamv1.AdminServiceClient.AddKey,
		&iamv1.AddKeyRequest{ServiceAccountId: o.account, Description: o.description, PublicKey: f.key.PublicKey})
	if err != nil {
		f.discard()
		return err
	}
	f.key.ID = r.GetKeyId()
	f.key.ServiceAccountID = r.GetServiceAccountId()
	f.key.CreatedAt = r.GetCreateTime().AsTime()
	if err := f.complete(); err != nil {
		return err
	}
	return printCreatedID(stdio, r, r.GetKeyId())
}

func (o *keyOptions) createAPIKey(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	expires, err := o.expiry()
	if err != nil {
		return err
	}
	r, err := callMutation(ctx, s, "creating the API key", newAPIKeys, iampb.ApiKeyServiceClient.Create,
		&iampb.CreateApiKeyRequest{ServiceAccountId: o.account, Description: o.description, Scopes: o.scopes, ExpiresAt: expires})
	if err != nil {
		return err
	}
	return printFields(stdio, r, "id", r.GetApiKey().GetId(), "secret", r.GetSecret())
}

func (o *keyOptions) createStatic(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	r, err := callMutation(ctx, s, "creating the static key", newAccessKeys, awspb.AccessKeyServiceClient.Create,
		&awspb.CreateAccessKeyRequest{ServiceAccountId: o.account, Description: o.description})
	if err != nil {
		return err
	}
	return printCredentials(stdio, r, "# static key "+r.GetAccessKey().GetId(), r.GetAccessKey().GetKeyId(), r.GetSecret(), "")
}

func (o *keyOptions) createEphemeral(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	if err := cli.RejectFlags(o.cmd, "for a key that is not stored", "description"); err != nil {
		return err
	}
	request := &awspb.CreateEphemeralAccessKeyRequest{SubjectId: o.account, SessionName: o.session}
	if o.cmd.Flags().Changed("duration") {
		request.Duration = durationpb.New(o.lifetime)
	}
	r, err := awspb.NewTemporaryAccessKeyServiceClient(s.Retrying()).CreateEphemeral(ctx, request)
	if err != nil {
		return err
	}
	return printCredentials(stdio, r, "# until "+timeText(r.GetExpiresAt()), r.GetAccessKeyId(), r.GetSecret(), r.GetSessionToken())
}

// printCredentials prints a key in the format of ~/.aws/credentials, or the whole reply with --json. The
// session token is empty for a static key.
func printCredentials(stdio *cli.IO, reply proto.Message, comment, id, secret, session string) error {
	if stdio.JSON {
		return cli.PrintSparseMessage(stdio.Data(), reply)
	}
	text := fmt.Sprintf("%s\naws_access_key_id = %s\naws_secret_access_key = %s\n", comment, id, secret)
	if session != "" {
		text += "aws_session_token = " + session + "\n"
	}
	_, err := fmt.Fprint(stdio.Data(), text)
	return err
}

func newKeyDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a key of any type, and invalidate the tokens created with it",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := deleteKey(ctx, s, args[0])
		return printOperation(env.IO, op, err)
	})
}

func deleteKey(ctx context.Context, s *cli.Servers, id string) (*operationpb.Operation, error) {
	const action = "deleting the key"
	switch iam.KeyKindOf(id) {
	case iam.KeyKind:
		return callOperation(ctx, s, action, newKeys, iampb.KeyServiceClient.Delete, &iampb.DeleteKeyRequest{KeyId: id})
	case iam.APIKeyKind:
		return callOperation(ctx, s, action, newAPIKeys, iampb.ApiKeyServiceClient.Delete, &iampb.DeleteApiKeyRequest{ApiKeyId: id})
	case iam.AccessKeyKind:
		return callOperation(ctx, s, action, newAccessKeys, awspb.AccessKeyServiceClient.Delete, &awspb.DeleteAccessKeyRequest{AccessKeyId: id})
	}
	// The argument may be a secret, so the error does not quote it.
	return nil, errors.New(`this is not the ID of a stored key; "pemba iam key list" shows the IDs`)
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
