package iamcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam/iamfile"
	"github.com/pemba-authz/pemba/proto/apierr"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// optionalSubject parses the optional subject argument. If args is empty, it returns nil, which stands for
// the caller.
func optionalSubject(args []string) (*iamv1.Subject, error) {
	if len(args) == 0 {
		return nil, nil
	}
	return parseSubjectID(args[0])
}

// grantCells returns the role, the subject and the resource of an access binding.
func grantCells(g *iamv1.Grant) []string {
	return []string{g.GetAccessBinding().GetRoleId(), holderText(g.GetAccessBinding()), resourceText(g.GetResource())}
}

// whyArguments are the positional arguments of "pemba iam why".
var whyArguments = arguments{resourcePathArg, permissionArg, subjectArg.optional()}

// whyOptions holds the flags of "pemba iam why".
type whyOptions struct {
	token, line string
	identity    identityOptions
}

func newWhyCommand(env *cli.Env) *cobra.Command {
	options := &whyOptions{}
	cmd := &cobra.Command{
		Use:   "why",
		Short: "Check whether a caller has a permission or a role on a resource, and explain why",
		Long: `Check whether a subject has a permission or a role on a resource. It prints allowed with the
access bindings that allow it, nearest first, or denied with the smallest roles that would.
SUBJECT defaults to you; system:allUsers is an anonymous caller. If a resource is not
registered, add its parents. The exit code is 0 if allowed, 1 if denied, and 2 on an error,
such as a revoked token.

With --token, or if you are not signed in to the IAM, it runs the check as your services do,
and prints one access binding. If the server requires keys, it then needs one, like
"pemba check". A subject that is suspended, has expired or does not exist is then an error
instead of a denial.

--log-line explains a decision log entry instead, at the revision and time of that decision. This
works within the history retention period.`,
		Example: `  pemba iam why folder/acme/shop/production compute.instances.start serviceAccount:ci
  pemba iam why compute.disk/d1,folder/acme/shop/production compute.disks.get --token "$TOKEN"
  pemba iam why --log-line "$(tail -n 1 decisions.log)"`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case options.token != "" && len(args) == 3:
				return cli.UsageError(cmd, "use only one of SUBJECT and --token")
			case options.line == "":
				return betweenArgs(2, 3)(cmd, args)
			case len(args) > 0:
				return cli.UsageError(cmd, "--log-line has the query, so omit the arguments; put the line in single quotes")
			}
			return cli.RejectFlags(cmd, "with --log-line", "token")
		},
	}

	whyArguments.declare(cmd)
	serverKeyCommand(env, cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		if err := options.identity.resolver(ctx, env).commandLine(cmd, whyArguments, args); err != nil {
			return err
		}
		if options.line != "" {
			return options.identity.call(ctx, env, func(ctx context.Context, s *cli.Servers) error { return runWhyLine(ctx, env.IO, s, options.line) })
		}
		return options.run(ctx, env, s, args)
	})

	options.identity.add(cmd)
	cmd.Flags().StringVar(&options.line, "log-line", "", "explain the decision in this `LINE` of a decision log; \"-\" reads it from standard input")
	addTokenFlag(cmd, &options.token)
	return cmd
}

// run performs the check given in args and prints the decision. The connections in s authenticate with the
// server's API key.
func (o *whyOptions) run(ctx context.Context, env *cli.Env, s *cli.Servers, args []string) error {
	explain := func(subject *iamv1.Subject) (reply *iamv1.ExplainAccessResponse, err error) {
		err = o.identity.call(ctx, env, func(ctx context.Context, s *cli.Servers) error {
			reply, err = explainAccess(ctx, s, args[0], args[1], subject)
			return err
		})
		return reply, err
	}
	if o.token == "" {
		subject, err := optionalSubject(args[2:])
		if err != nil {
			return err
		}
		reply, err := explain(subject)
		if err == nil {
			return printDecision(env.IO, reply, denialText(reply))
		}
		if subject == nil || !errors.Is(err, errNoIdentity) {
			return err
		}
	}
	return runAuthorize(ctx, env.IO, s, args, o.token, func(subject *iamv1.Subject) map[string]string {
		// Authorize returns no display names, so get them from ExplainAccess. If that call fails, the
		// decision is printed with IDs only.
		reply, _ := explain(subject)
		return reply.GetDisplayNames()
	})
}

// explainAccess calls ExplainAccess for a resource path, which lists a resource followed by its parents. It
// skips unregistered resources at the start of the path, because they inherit all access from their nearest
// registered parent.
//
// Like Authorize, it never grants access based on an incorrect path. If access is allowed but the given
// parents differ from the stored parents, it returns an error.
func explainAccess(ctx context.Context, s *cli.Servers, text, permission string, subject *iamv1.Subject) (reply *iamv1.ExplainAccessResponse, err error) {
	path, err := parsePath(text)
	for ; len(path) > 0; path = path[1:] {
		reply, err = newAdmin(s).ExplainAccess(ctx, &iamv1.ExplainAccessRequest{Resource: path[0], Permission: permission, Subject: subject})
		if failover.Reason(err) != apierr.ResourceNotFound || failover.HasDetail(err, apierr.ResourceNotFound, apierr.ResourceSubject) {
			break
		}
	}
	for i, stored := 1, reply.GetResourcePath(); reply.GetAllowed() && i < len(path); i++ {
		if i >= len(stored) || !proto.Equal(path[i], stored[i]) {
			return nil, fmt.Errorf("the path contradicts the stored resources: %s is not in %s", resourceText(path[i-1]), resourceText(path[i]))
		}
	}
	return reply, err
}

// printDecision prints "allowed" or "denied", followed by the relevant access bindings. If access is denied,
// it also prints the given explanation and returns exit status 1.
func printDecision(stdio *cli.IO, r *iamv1.ExplainAccessResponse, denial string) error {
	var err error
	if stdio.JSON {
		err = cli.PrintMessage(stdio.Data(), r)
	} else {
		decision := cli.Good.Text("allowed")
		if !r.GetAllowed() {
			decision = cli.Join(cli.Bad.Text("denied"), "\n", denial)
		}
		var table cli.Table
		for _, g := range r.GetGrants() {
			b := g.GetAccessBinding()
			holder := iamfile.WithExpiry(withName(r, subjectText(b.GetSubject())), expiryNanos(b.GetExpireTime()))
			table.Add(withName(r, b.GetRoleId()), "to "+holder, "on "+withName(r, resourceText(g.GetResource())))
		}
		err = cmp.Or(cli.Println(stdio.Out, decision), table.Print(stdio.Out))
	}
	if err != nil {
		return err
	}
	if !r.GetAllowed() {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}

// withName takes the ID of a subject, resource or role, and appends its display name in parentheses if r has
// one.
func withName(r *iamv1.ExplainAccessResponse, text string) string {
	if name := r.GetDisplayNames()[text]; name != "" {
		return text + " (" + cli.Escape(name, "") + ")"
	}
	return text
}

func newWhoCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{resourceArg, permissionArg.optional()}, &cobra.Command{
		Use:   "who",
		Short: "Print who has roles on a resource, or who has one permission or role",
		Long: `Print the access bindings of a resource and those that it inherits, nearest first, with the
names of their subjects and resources. With PERMISSION, print the subjects that have this
permission or role.`,
		Example: "  pemba iam who folder/acme/shop/production\n  pemba iam who folder/acme/shop/production compute.instances.delete",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		if len(args) == 1 {
			return printRows(env.IO, namedGrantColumns, func(token string) ([]*iamv1.NamedGrant, string, error) {
				r, err := newAdmin(s).ListGrants(ctx, &iamv1.ListGrantsRequest{Resource: resource, PageSize: pageSize, PageToken: token})
				return r.GetGrants(), r.GetNextPageToken(), err
			}, namedGrantCells)
		}
		return printRows(env.IO, "", func(token string) ([]*iamv1.NamedSubject, string, error) {
			r, err := newAdmin(s).ListAllowedSubjects(ctx,
				&iamv1.ListAllowedSubjectsRequest{Resource: resource, Permission: args[1], PageSize: pageSize, PageToken: token})
			return r.GetSubjects(), r.GetNextPageToken(), err
		}, func(n *iamv1.NamedSubject) []string { return []string{subjectText(n.GetSubject()), n.GetName()} })
	})
}

func newWhatCommand(env *cli.Env) *cobra.Command {
	var permissions bool
	var prefix, kind, permission string
	cmd := &cobra.Command{
		Use:   "what",
		Short: "Print your roles everywhere, or the roles of a subject on a resource",
		Long: `Print the access bindings that apply to a subject on a resource, nearest first: the role,
the subject and the resource of the binding. SUBJECT defaults to the caller. Without
RESOURCE, print your access bindings and those of your groups in all organizations.

With --kind and --permission, print the registered resources of that kind in RESOURCE on
which the subject has the permission.`,
		Example: `  pemba iam what
  pemba iam what folder/acme/shop/production userAccount:ann@example.com
  pemba iam what folder/acme/shop/production --effective --prefix compute.instances.
  pemba iam what organization/acme userAccount:ann@example.com --kind compute.instance --permission compute.instances.start`,
	}

	cmd.Flags().BoolVar(&permissions, "effective", false, "print your permissions on the resource and everything below it, instead of roles")
	cmd.Flags().StringVar(&prefix, "prefix", "", "only those that begin with this `TEXT`")
	cli.OnlyWith(cmd, cli.Setting{Flag: "effective"}, "prefix")
	cmd.Flags().StringVar(&kind, "kind", "", "print the resources of this `KIND` on which the subject has --permission")
	permissionArg.addFlag(cmd, &permission, "permission", "the %s or role")
	cli.OnlyWith(cmd, cli.Setting{Flag: "kind"}, "permission")

	takes := arguments{resourceArg.optional(), subjectArg.optional()}
	return authenticatedCommand(env, takes, cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		listsResources := cmd.Flags().Changed("kind") || cmd.Flags().Changed("permission")
		if listsResources && (kind == "" || permission == "" || permissions || len(args) == 0) {
			return cli.UsageError(cmd, "a list of resources needs RESOURCE, --kind and --permission, and takes no --effective")
		}
		if permissions && len(args) != 1 {
			return cli.UsageError(cmd, "--effective prints your own permissions, so it needs RESOURCE and takes no SUBJECT")
		}

		if len(args) == 0 {
			return printRows(env.IO, namedGrantColumns, func(token string) ([]*iamv1.NamedGrant, string, error) {
				r, err := newAdmin(s).ListCallerGrants(ctx, &iamv1.ListCallerGrantsRequest{PageSize: pageSize, PageToken: token})
				return r.GetGrants(), r.GetNextPageToken(), err
			}, namedGrantCells)
		}

		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		if permissions {
			return printPermissions(ctx, env, s, resource, prefix)
		}

		subject, err := optionalSubject(args[1:])
		if err != nil {
			return err
		}
		if listsResources {
			kind = cmp.Or(shortKinds[kind], kind)
			return printRows(env.IO, "", func(token string) ([]*iamv1.Resource, string, error) {
				r, err := newAdmin(s).ListAllowedResources(ctx,
					&iamv1.ListAllowedResourcesRequest{Subject: subject, Permission: permission, Kind: kind, Parent: resource, PageSize: pageSize, PageToken: token})
				return r.GetResources(), r.GetNextPageToken(), err
			}, func(r *iamv1.Resource) []string { return []string{resourceText(r)} })
		}

		return printRows(env.IO, "ROLE TO ON", func(token string) ([]*iamv1.Grant, string, error) {
			r, err := newAdmin(s).ListSubjectGrants(ctx, &iamv1.ListSubjectGrantsRequest{Resource: resource, Subject: subject, PageSize: pageSize, PageToken: token})
			return r.GetGrants(), r.GetNextPageToken(), err
		}, grantCells)
	})
}

// betweenArgs returns a validator that requires the number of arguments to be within an inclusive range. Its
// error shows the command's synopsis.
func betweenArgs(minimum, maximum int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < minimum || len(args) > maximum {
			return cli.UsageError(cmd, fmt.Sprintf("%s takes %d to %d arguments, got %d: %s", cmd.CommandPath(), minimum, maximum, len(args), cli.Synopsis(cmd)))
		}
		return nil
	}
}
