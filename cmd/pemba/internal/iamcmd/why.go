package iamcmd

import (
	"context"
	"fmt"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// optionalSubject parses the subject in args. It returns nil, which means the caller, if args is empty.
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

func newWhyCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, &cobra.Command{
		Use: "why RESOURCE PERMISSION [SUBJECT]", Short: "Print the access bindings that give a subject a permission or a role",
		Long: `Print every access binding that gives a subject a permission or a role on a resource,
nearest first: the role, the subject and the resource of the binding. Without SUBJECT, it
is the caller. The exit status is 1 if there is none.`,
		Example: "  pemba iam why folder/b1g0123456789abcdefg compute.instances.start serviceAccount:aje0123456789abcdefg",
		Args:    betweenArgs(2, 3),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		subject, err := optionalSubject(args[2:])
		if err != nil {
			return err
		}
		r, err := cli.Call(ctx, s.Once, newAdmin, iamv1.AdminServiceClient.Why, &iamv1.WhyRequest{Resource: resource, Permission: args[1], Subject: subject})
		if err != nil {
			return err
		}
		return printWhy(env.IO, r)
	})
}

// printWhy prints the access bindings that grant a permission. If there are none, it returns an error
// that sets the exit status to 1.
func printWhy(stdio *cli.IO, r *iamv1.WhyResponse) error {
	var err error
	switch {
	case stdio.JSON:
		err = cli.PrintMessage(stdio.Out, r)
	case !r.GetAllowed():
		_, err = fmt.Fprintln(stdio.Out, "no access binding grants it")
	default:
		err = printGrants(stdio, r.GetGrants())
	}
	if err == nil && !r.GetAllowed() {
		err = cli.ExitStatus(cli.ExitNo)
	}
	return err
}

func printGrants(stdio *cli.IO, grants []*iamv1.Grant) error {
	w := tabwriter.NewWriter(stdio.Out, 0, 0, 2, ' ', 0)
	for _, g := range grants {
		cells := grantCells(g)
		fmt.Fprintf(w, "%s\tto %s\ton %s\n", cells[0], cells[1], cells[2])
	}
	return w.Flush()
}

func newWhoCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, &cobra.Command{
		Use: "who RESOURCE PERMISSION", Short: "Print the subjects that have a permission or a role on a resource",
		Example: "  pemba iam who folder/b1g0123456789abcdefg compute.instances.delete",
		Args:    cli.ExactArgs(2),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		return printRows(env.IO, "", func(token string) ([]*iamv1.Subject, string, error) {
			r, err := cli.Call(ctx, s.Once, newAdmin, iamv1.AdminServiceClient.Who,
				&iamv1.WhoRequest{Resource: resource, Permission: args[1], PageSize: pageSize, PageToken: token})
			return r.GetSubjects(), r.GetNextPageToken(), err
		}, func(subject *iamv1.Subject) []string { return []string{subjectText(subject)} })
	})
}

func newWhatCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, &cobra.Command{
		Use: "what RESOURCE [SUBJECT]", Short: "Print the roles that a subject has on a resource",
		Long: `Print the access bindings that apply to a subject on a resource, nearest first: the role,
the subject and the resource of the binding. Without SUBJECT, it is the caller.`,
		Args: betweenArgs(1, 2),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		resource, err := parseResource(args[0])
		if err != nil {
			return err
		}
		subject, err := optionalSubject(args[1:])
		if err != nil {
			return err
		}
		return printRows(env.IO, "ROLE TO ON", func(token string) ([]*iamv1.Grant, string, error) {
			r, err := cli.Call(ctx, s.Once, newAdmin, iamv1.AdminServiceClient.What,
				&iamv1.WhatRequest{Resource: resource, Subject: subject, PageSize: pageSize, PageToken: token})
			return r.GetGrants(), r.GetNextPageToken(), err
		}, grantCells)
	})
}

// betweenArgs requires from minimum to maximum arguments. Its error shows the command's synopsis.
func betweenArgs(minimum, maximum int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < minimum || len(args) > maximum {
			return cli.UsageError(cmd, fmt.Sprintf("%s takes %d to %d arguments, got %d: %s", cmd.CommandPath(), minimum, maximum, len(args), cli.Synopsis(cmd)))
		}
		return nil
	}
}
