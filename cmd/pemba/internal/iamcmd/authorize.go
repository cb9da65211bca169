package iamcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// authorizeOptions holds the flags of "pemba iam authorize".
type authorizeOptions struct {
	cli.ConsistencyFlags
	token     string
	anonymous bool
	identity  identityOptions
}

// questionArguments are the arguments of "pemba iam authorize" and "pemba iam why".
var questionArguments = arguments{resourcePathArg, permissionArg, subjectArg.optional()}

func newAuthorizeCommand(env *cli.Env) *cobra.Command {
	o := &authorizeOptions{}
	cmd := &cobra.Command{
		Use: "authorize", Short: "Check whether a caller has a permission on a resource",
		Long: `Check whether a caller has a permission on a resource, as your services do on every
request. The caller is the subject or the owner of the IAM token or API key in --token. If
the server requires keys, the command needs one, like "pemba check". If a resource is not
registered, add its parents: RESOURCE,PARENT. It prints allowed or denied. The exit
status is 0 if allowed, 1 if denied, and 2 on an error, such as a revoked token.
"pemba iam why" explains the decision. To use names, you must be signed in to the IAM.`,
		Example: `  pemba iam authorize folder/acme/shop/production compute.instances.create serviceAccount:ci
  pemba iam authorize compute.disk/d1,folder/acme/shop/production compute.disks.get --token "$TOKEN"`,
	}
	questionArguments.declare(cmd)
	serverKeyCommand(env, cmd, func(ctx context.Context, s *cli.Servers, args []string) error {
		if err := o.identity.resolver(ctx, env).commandLine(cmd, questionArguments, args); err != nil {
			return err
		}
		consistency, err := o.Message()
		if err != nil {
			return err
		}
		return o.run(ctx, env.IO, s, args, &iamv1.AuthorizeRequest{Consistency: consistency})
	})
	o.identity.add(cmd)
	cmd.Flags().StringVar(&o.token, "token", "", "IAM `TOKEN` or API key of the caller; \"-\" reads it from standard input")
	cmd.Flags().BoolVar(&o.anonymous, "anonymous", false, "check for a caller who is not authenticated")
	o.ConsistencyFlags.Add(cmd)
	return cmd
}

// run completes r, sends it, and prints the decision.
func (o *authorizeOptions) run(ctx context.Context, stdio *cli.IO, s *cli.Servers, args []string, r *iamv1.AuthorizeRequest) error {
	if err := readToken(stdio, &o.token); err != nil {
		return err
	}
	if err := o.complete(r, args); err != nil {
		return err
	}
	reply, err := iamv1.NewAccessServiceClient(s).Authorize(ctx, r)
	if err != nil {
		return err
	}
	return printAuthorized(stdio, reply)
}

// complete fills in r from the flags and the arguments RESOURCE[,PARENT...] PERMISSION [SUBJECT].
func (o *authorizeOptions) complete(r *iamv1.AuthorizeRequest, args []string) error {
	r.Permission = args[1]
	for text := range strings.SplitSeq(args[0], ",") {
		resource, err := parseResource(text)
		if err != nil {
			return err
		}
		r.ResourcePath = append(r.ResourcePath, resource)
	}
	switch {
	case len(args) == 3 && o.token == "" && !o.anonymous:
		subject, err := parseSubjectID(args[2])
		r.Identity = &iamv1.AuthorizeRequest_Subject{Subject: subject}
		return err
	case len(args) == 2 && o.token != "" && !o.anonymous:
		r.Identity = &iamv1.AuthorizeRequest_IamToken{IamToken: o.token}
		if credential.IsAPIKey(o.token) {
			r.Identity = &iamv1.AuthorizeRequest_ApiKey{ApiKey: o.token}
		}
		return nil
	case len(args) == 2 && o.token == "" && o.anonymous:
		r.Identity = &iamv1.AuthorizeRequest_Anonymous{Anonymous: &iamv1.Anonymous{}}
		return nil
	}
	return errors.New("the caller is missing or ambiguous; use exactly one of a subject, --token and --anonymous")
}

// printAuthorized prints the decision and any explanation. Unless the decision is "allowed", it
// returns an error that sets the exit status to 1.
func printAuthorized(stdio *cli.IO, r *iamv1.AuthorizeResponse) error {
	var err error
	if stdio.JSON {
		err = cli.PrintJSON(stdio.Out, jsonAuthorized(r))
	} else {
		_, err = fmt.Fprintln(stdio.Out, cli.DecisionName(r.GetDecision()))
		switch {
		case err != nil:
			// The output has failed, so do not try to explain the decision.
		case r.GetGrant() != nil:
			err = printGrants(stdio, []*iamv1.Grant{r.GetGrant()})
		case r.GetMissingScope() != nil:
			_, err = fmt.Fprintln(stdio.Out, missingScopeText(r.GetMissingScope()))
		case len(r.GetResourcePath()) > 0:
			_, err = fmt.Fprintln(stdio.Out, noGrantText(r.GetResourcePath()))
		}
	}
	if err == nil && r.GetDecision() != pb.Decision_DECISION_ALLOWED {
		err = cli.ExitStatus(cli.ExitNo)
	}
	return err
}

// missingScopeText explains a denial that is due to the scopes of an API key.
func missingScopeText(m *iamv1.MissingScope) string {
	if len(m.GetAnyOf()) == 0 {
		return "API keys cannot be used for it; use an IAM token"
	}
	return "the API key lacks the scope " + strings.Join(m.GetAnyOf(), " or ")
}

// noGrantText explains a denial for which no access binding on the path grants the permission. If the
// path does not reach an organization, it adds that the last resource is unknown.
func noGrantText(path []*iamv1.Resource) string {
	var names []string
	for _, resource := range path {
		names = append(names, resourceText(resource))
	}
	text := "no access binding on " + strings.Join(names, ", ") + " grants it"
	if top := path[len(path)-1]; top.GetKind() != iam.OrganizationKind {
		text += "; " + resourceText(top) + " is unknown; check its kind and ID"
	}
	return text
}

// An authorizedJSON is the output of "pemba iam authorize --json".
type authorizedJSON struct {
	Decision     string     `json:"decision"`
	Subject      string     `json:"subject,omitempty"`
	Impersonator string     `json:"impersonator,omitempty"`
	Grant        *grantJSON `json:"grant,omitempty"`
	Path         []string   `json:"resource_path,omitempty"`
	// Scopes is set if an API key lacks a scope. Any one of the listed scopes would do.
	Scopes *[]string `json:"missing_scope,omitempty"`
	Token  string    `json:"token"`
}

// A grantJSON is an access binding with the resource that it is on.
type grantJSON struct {
	Role     string `json:"role_id"`
	Subject  string `json:"subject"`
	Resource string `json:"resource"`
}

func jsonAuthorized(r *iamv1.AuthorizeResponse) authorizedJSON {
	j := authorizedJSON{
		Decision: cli.DecisionName(r.GetDecision()), Subject: optionalSubjectText(r.GetCaller().GetSubject()),
		Impersonator: optionalSubjectText(r.GetCaller().GetImpersonator()), Token: r.GetToken(),
	}
	if g := r.GetGrant(); g != nil {
		cells := grantCells(g)
		j.Grant = &grantJSON{Role: cells[0], Subject: cells[1], Resource: cells[2]}
	}
	if m := r.GetMissingScope(); m != nil {
		scopes := append([]string{}, m.GetAnyOf()...)
		j.Scopes = &scopes
	}
	for _, resource := range r.GetResourcePath() {
		j.Path = append(j.Path, resourceText(resource))
	}
	return j
}

// optionalSubjectText formats a subject as TYPE:ID. It returns "" if s is nil.
func optionalSubjectText(s *iamv1.Subject) string {
	if s == nil {
		return ""
	}
	return subjectText(s)
}

func newAuthenticateCommand(env *cli.Env) *cobra.Command {
	var c cli.ConsistencyFlags
	cmd := serverKeyCommand(env, &cobra.Command{
		Use: "authenticate TOKEN", Short: "Print the owner of an IAM token or an API key",
		Long: `Print the owner of an IAM token or an API key; "-" reads it from standard input. If the
server requires keys, the command needs one, like "pemba check".`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		token, err := tokenArgument(env.IO, args[0])
		if err != nil {
			return err
		}
		consistency, err := c.Message()
		if err != nil {
			return err
		}
		request := &iamv1.AuthenticateRequest{IamToken: token, Consistency: consistency}
		if credential.IsAPIKey(token) {
			request.IamToken = ""
			request.ApiKey = token
		}
		r, err := iamv1.NewAccessServiceClient(s).Authenticate(ctx, request)
		if err != nil {
			return err
		}
		return printCaller(env.IO, r.GetCaller())
	})
	c.Add(cmd)
	return cmd
}

func printCaller(stdio *cli.IO, c *iamv1.Caller) error {
	return printFields(stdio, c, "subject", optionalSubjectText(c.GetSubject()), "impersonated by", optionalSubjectText(c.GetImpersonator()), "key", c.GetKeyId(),
		"token", c.GetTokenId(), "expires", unixText(c.GetExpiresAt()))
}
