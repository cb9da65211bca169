package iamcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newWhoamiCommand(env *cli.Env) *cobra.Command {
	var token string
	var identity identityOptions
	cmd := serverKeyCommand(env, &cobra.Command{
		Use:   "whoami",
		Short: "Print your identity, or the owner of an IAM token or API key",
		Long: `Print your identity and the organizations in which you have roles. With --token, print the owner
of an IAM token or an API key, as a service would see it. If the server requires keys, this lookup
needs one.`,
		Example: "  pemba iam whoami\n  pemba iam whoami --token - < token.txt",
		Args:    cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		if token != "" {
			return printTokenOwner(ctx, env.IO, s, token)
		}
		return identity.call(ctx, env, func(ctx context.Context, s *cli.Servers) error { return printSelf(ctx, env.IO, s) })
	})
	identity.add(cmd)
	addTokenFlag(cmd, &token)
	return cmd
}

func addTokenFlag(cmd *cobra.Command, token *string) {
	cmd.Flags().StringVar(token, "token", "", "IAM `TOKEN` or API key to look up; \"-\" reads it from standard input")
}

func printSelf(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	r, err := newAdmin(s).GetCaller(ctx, &iamv1.GetCallerRequest{})
	if err != nil {
		return err
	}
	pairs := []string{"subject", subjectText(r.GetCaller().GetSubject()), "name", r.GetName(), "impersonator", impersonatorText(r.GetCaller())}
	for _, o := range r.GetOrganizations() {
		pairs = append(pairs, "organization", o.GetResource().GetId()+" "+o.GetName())
	}
	return printFields(stdio, r, pairs...)
}

// printTokenOwner authenticates the IAM token or API key given with --token, and prints who it belongs to.
func printTokenOwner(ctx context.Context, stdio *cli.IO, s *cli.Servers, flag string) error {
	token, err := tokenArgument(stdio, flag)
	if err != nil {
		return err
	}
	request := &iamv1.AuthenticateRequest{IamToken: token, Consistency: cli.Latest()}
	if credential.IsAPIKey(token) {
		request.IamToken = ""
		request.ApiKey = token
	}
	r, err := iamv1.NewAccessServiceClient(s).Authenticate(ctx, request)
	if err != nil {
		return err
	}
	c := r.GetCaller()
	return printFields(stdio, c, "subject", subjectText(c.GetSubject()), "impersonator", impersonatorText(c), "key", c.GetKeyId(),
		"token", c.GetTokenId(), "expires", timeText(c.GetExpireTime()))
}

// impersonatorText returns the subject that is impersonating the caller, or "" if there is none.
func impersonatorText(c *iamv1.Caller) string {
	if c.GetImpersonator() == nil {
		return ""
	}
	return subjectText(c.GetImpersonator())
}

const namedGrantColumns = "ROLE TO NAME ON PATH"

// pathText formats a resource and its parents from the organization down, such as acme/shop/production.
func pathText(path []*iamv1.NamedResource) string {
	var names []string
	for _, r := range slices.Backward(path) {
		names = append(names, cmp.Or(r.GetName(), r.GetResource().GetId()))
	}
	return strings.Join(names, "/")
}

// namedGrantCells returns the table row for an access binding.
func namedGrantCells(g *iamv1.NamedGrant) []string {
	resource := g.GetResourcePath()[0].GetResource() // the path is never empty
	role := g.GetRoleId()
	if g.GetRoleName() != "" {
		role += "(" + g.GetRoleName() + ")"
	}
	place := iamfile.WithExpiry(pathText(g.GetResourcePath()), expiryNanos(g.GetExpireTime()))
	return []string{role, subjectText(g.GetSubject().GetSubject()), cmp.Or(g.GetSubject().GetName(), "-"), resourceText(resource), place}
}

// printPermissions prints the caller's permissions on a resource, filtered by name prefix.
func printPermissions(ctx context.Context, env *cli.Env, s *cli.Servers, resource *iamv1.Resource, prefix string) error {
	request := &iamv1.ListCallerPermissionsRequest{Resource: resource, Prefix: prefix, PageSize: pageSize}
	all := &iamv1.ListCallerPermissionsResponse{}
	for {
		r, err := newAdmin(s).ListCallerPermissions(ctx, request)
		if err != nil {
			return err
		}
		all.Permissions = append(all.Permissions, r.GetPermissions()...)
		request.PageToken = r.GetNextPageToken()
		if request.PageToken == "" {
			break
		}
	}
	switch {
	case env.IO.JSON:
		return cli.PrintMessage(env.IO.Data(), all)
	case len(all.GetPermissions()) == 0:
		cli.PrintFailure(env.Err, "you have no such permissions on "+resourceText(resource)+", or it does not exist")
		return nil
	}
	_, err := fmt.Fprintln(env.IO.Out, strings.Join(all.GetPermissions(), "\n"))
	return err
}
