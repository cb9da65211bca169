package iamcmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newBindingCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("binding", "Manage access bindings: the roles that are granted on resources",
		newBindingListCommand(env),
		newBindingDeltaCommand(env, "add", "Grant a role on a resource and everything below it", iamv1.AccessBindingDelta_ACTION_ADD),
		newBindingDeltaCommand(env, "remove", "Revoke a role on a resource", iamv1.AccessBindingDelta_ACTION_REMOVE))
}

func newBindingListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg}, &cobra.Command{
		Use:   "list",
		Short: "List the access bindings of a resource",
		Long: `List the access bindings of a resource, one "ROLE SUBJECT" per line. "pemba iam who" also
shows those that it inherits, with names.`,
		Example: "  pemba iam binding list folder/acme/shop/production",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		return printRows(env.IO, "", func(token string) ([]*iamv1.AccessBinding, string, error) {
			r, err := newAdmin(s).ListAccessBindings(ctx, &iamv1.ListAccessBindingsRequest{Resource: resource, PageSize: pageSize, PageToken: token})
			return r.GetAccessBindings(), r.GetNextPageToken(), err
		}, func(b *iamv1.AccessBinding) []string { return []string{b.GetRoleId(), holderText(b)} })
	})
}

// newBindingDeltaCommand returns "binding add" or "binding remove".
func newBindingDeltaCommand(env *cli.Env, verb, short string, action iamv1.AccessBindingDelta_Action) *cobra.Command {
	var lifetime time.Duration
	var cmd *cobra.Command
	cmd = authenticatedCommand(env, arguments{resourceArg, roleArg, subjectArg.repeated()}, &cobra.Command{
		Use:     verb,
		Short:   short,
		Long:    short + ". It prints the access bindings that changed.",
		Example: "  pemba iam binding " + verb + " folder/acme/shop/production compute.editor serviceAccount:ci",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}

		var expiresAt *timestamppb.Timestamp
		if cmd.Flags().Changed("duration") {
			if lifetime < time.Second {
				return cli.UsageError(cmd, "--duration must be at least 1s; omit it to grant the role permanently")
			}
			expiresAt = timestamppb.New(time.Now().Add(lifetime).Round(time.Second))
		}

		r := &iamv1.UpdateAccessBindingsRequest{Resource: resource}
		var inputs []cli.Input
		for _, text := range args[2:] {
			inputs = append(inputs, cli.Input{Text: text})
			subject, err := parseSubjectID(text)
			if err != nil {
				return err
			}
			binding := &iamv1.AccessBinding{RoleId: args[1], Subject: subject, ExpireTime: expiresAt}
			r.AccessBindingDeltas = append(r.AccessBindingDeltas, &iamv1.AccessBindingDelta{Action: action, AccessBinding: binding})
		}

		reply, err := callMutation(ctx, s, "the change", newAdmin, iamv1.AdminServiceClient.UpdateAccessBindings, r)
		if err != nil {
			return cli.WithInputs(err, inputs)
		}
		printWarnings(env.IO, reply.GetWarnings())
		return printDeltas(env.IO, reply.GetEffectiveDeltas())
	})

	if action == iamv1.AccessBindingDelta_ACTION_ADD {
		cmd.Flags().DurationVar(&lifetime, "duration", 0, "grant the role only for this `DURATION`, such as 2h; without it, an existing expiry is kept")
	}
	return cmd
}

func printDeltas(stdio *cli.IO, deltas []*iamv1.AccessBindingDelta) error {
	var table cli.Table
	for _, d := range deltas {
		if stdio.JSON {
			if err := cli.PrintSparseMessage(stdio.Data(), d); err != nil {
				return err
			}
			continue
		}
		action := cli.Good.Text("granted")
		if d.GetAction() == iamv1.AccessBindingDelta_ACTION_REMOVE {
			action = cli.Bad.Text("revoked")
		}
		table.Add(action, d.GetAccessBinding().GetRoleId(), holderText(d.GetAccessBinding()))
	}
	return table.Print(stdio.Out)
}

// printWarnings prints the server's warnings about a change on standard error.
func printWarnings(stdio *cli.IO, warnings []string) {
	for _, text := range warnings {
		cli.Println(stdio.Err, cli.Caution.Text("pemba: warning:"), " ", cli.OneLine(text))
	}
}

// holderText returns the subject of an access binding, followed by "until TIME" if the binding expires.
func holderText(b *iamv1.AccessBinding) string {
	return iamfile.WithExpiry(subjectText(b.GetSubject()), expiryNanos(b.GetExpireTime()))
}

// expiryNanos converts an expiry to Unix nanoseconds. An absent expiry becomes 0.
func expiryNanos(t *timestamppb.Timestamp) int64 {
	if t == nil {
		return 0
	}
	return t.AsTime().UnixNano()
}

// expiryMessage is the inverse of expiryNanos.
func expiryMessage(ns int64) *timestamppb.Timestamp {
	if ns == 0 {
		return nil
	}
	return timestamppb.New(time.Unix(0, ns))
}
