package iamcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/iamfile"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func newWhoamiCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, nil, &cobra.Command{
		Use: "whoami", Short: "Print who you are, and the organizations in which you have roles",
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		r, err := newAdmin(s).GetCaller(ctx, &iamv1.GetCallerRequest{})
		if err != nil {
			return err
		}
		pairs := []string{"subject", subjectText(r.GetCaller().GetSubject()), "name", r.GetName()}
		if impersonator := r.GetCaller().GetImpersonator(); impersonator != nil {
			pairs = append(pairs, "impersonator", subjectText(impersonator))
		}
		for _, o := range r.GetOrganizations() {
			pairs = append(pairs, "organization", o.GetResource().GetId()+" "+o.GetName())
		}
		return printFields(env.IO, r, pairs...)
	})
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

// namedGrantCells returns the row of the table for an access binding.
func namedGrantCells(g *iamv1.NamedGrant) []string {
	resource := g.GetResourcePath()[0].GetResource() // the path is never empty
	role := g.GetRoleId()
	if g.GetRoleName() != "" {
		role += "(" + g.GetRoleName() + ")"
	}
	place := iamfile.WithExpiry(pathText(g.GetResourcePath()), expiryNanos(g.GetExpiresAt()))
	return []string{role, subjectText(g.GetSubject().GetSubject()), cmp.Or(g.GetSubject().GetName(), "-"), resourceText(resource), place}
}

// printPermissions prints the permissions of the caller on a resource that begin with prefix.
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
		return cli.PrintMessage(env.IO.Out, all)
	case len(all.GetPermissions()) == 0:
		fmt.Fprintf(env.Err, "pemba: you have no such permissions on %s, or it does not exist\n", resourceText(resource))
		return nil
	}
	_, err := fmt.Fprintln(env.IO.Out, strings.Join(all.GetPermissions(), "\n"))
	return err
}

func newSearchCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{organizationArg, textArg("TEXT").optional()}, &cobra.Command{
		Use: "search", Short: "Find users, groups and service accounts to grant roles to",
		Long: `Print the users, groups and service accounts of an organization whose name or email address
contains TEXT, or all of them. You must be allowed to grant roles on the organization or on
something in it. "pemba iam whoami" prints your organizations.`,
		Example: "  pemba iam search acme ann",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		return printRows(env.IO, "SUBJECT NAME IN EMAIL", func(token string) ([]*iamv1.NamedSubject, string, error) {
			r, err := newAdmin(s).SearchSubjects(ctx,
				&iamv1.SearchSubjectsRequest{OrganizationId: args[0], Query: strings.Join(args[1:], ""), PageSize: pageSize, PageToken: token})
			return r.GetSubjects(), r.GetNextPageToken(), err
		}, func(n *iamv1.NamedSubject) []string {
			return []string{subjectText(n.GetSubject()), n.GetName(), cmp.Or(n.GetParent().GetName(), "-"), cmp.Or(n.GetEmail(), "-")}
		})
	})
}
