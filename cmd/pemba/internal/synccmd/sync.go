// Package synccmd contains the commands for syncs, which copy tuples from an application's database.
package synccmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client/syncclient"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/tuple"
)

// NewSyncCommand returns "pemba sync".
func NewSyncCommand(env *cli.Env) *cobra.Command {
	cmd := cli.Group("sync", "Manage the syncs that copy tuples from a database")
	cmd.AddCommand(newDiffCommand(env), env.AddReasonFlag(newRunCommand(env)), newFollowCommand(env))
	cmd.AddCommand(newSQLCommand(env), newCheckCommand(env), newBindCommand(env), newListCommand(env))
	cmd.AddCommand(env.AddReasonFlag(newRemoveCommand(env)), env.AddReasonFlag(newReleaseCommand(env)), env.AddReasonFlag(newResumeCommand(env)))
	return cmd
}

func newListCommand(env *cli.Env) *cobra.Command {
	return env.TenantCommand(&cobra.Command{
		Use:   "list",
		Short: "List the tenant's syncs with their ages, relations and faults",
		Long: `List the tenant's syncs with their state, their age and the shapes of their tuples. Each sync's
faults follow on separate lines. The age is the replication lag: the maximum age of any database
change that pemba has not applied. Followers report every ten seconds, so an age of that size is
normal.

  current   the age is under a minute
  faulty    the age is under a minute, but the sync has faults
  lagging   the age is over a minute, so revocations may be missing
  released  anyone may write its tuples, and its followers wait
  idle      it manages nothing; pemba only remembers the database of its last "pemba sync run"

Runs with --tuples-file appear under a name that begins with "list-".`,
		Args: cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		syncs, _, err := syncclient.New(s.Client).List(ctx, env.Tenant)
		if err != nil {
			return s.WrapError(err)
		}

		for _, sync := range syncs {
			if err := printSync(env.IO, sync); err != nil {
				return err
			}
		}
		return nil
	})
}

func printSync(stdio *cli.IO, s syncclient.Sync) error {
	state := "current"
	age := s.Age.Round(time.Second).String()
	switch {
	case s.IsReleased:
		state = "released"
	case len(s.Shapes) == 0:
		state = "idle"
		age = "-"
	case s.IsLagging:
		state = "lagging"
	case len(s.Faults) > 0:
		state = "faulty"
	}

	if stdio.JSON {
		return cli.PrintJSON(stdio.Out, map[string]any{
			"name":            s.Fence.Name,
			"state":           state,
			"shapes":          append([]string{}, s.Shapes...),
			"source":          s.Source,
			"age_seconds":     s.Age.Seconds(),
			"faults":          append([]string{}, s.Faults...),
			"max_age_seconds": s.MaxAge.Seconds(),
			"released_shapes": append([]string{}, s.ReleasedShapes...),
		})
	}

	text := fmt.Sprintf("%s\t%s\t%s\t%s\n", s.Fence.Name, state, age, strings.Join(s.Shapes, " "))
	if s.MaxAge != 0 && s.Age > s.MaxAge && !s.IsReleased {
		text += fmt.Sprintf("\tthe sync is older than its max_age of %v, so the queries that depend on it fail\n", s.MaxAge)
	}
	for _, fault := range s.Faults {
		text += "\t" + cli.OneLine(fault) + "\n"
	}
	_, err := fmt.Fprint(stdio.Out, text)
	return err
}

func newRemoveCommand(env *cli.Env) *cobra.Command {
	return env.TenantCommand(&cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a sync but keep its tuples",
		Long: `Stop a sync and remove it from the list. Its tuples are kept, and anyone may write them again. Its
followers stop writing. To remove its triggers, apply the output of "pemba sync sql --remove".
This needs the "schema" scope, and is audited.`,
		Example: "  pemba sync remove shop",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		err := syncclient.New(s.Client).Remove(ctx, env.Tenant, args[0])
		return s.WrapWriteError(err, `it is unknown whether the sync was removed; "pemba sync list" shows its state`)
	})
}

func newReleaseCommand(env *cli.Env) *cobra.Command {
	var relations []string
	cmd := env.TenantCommand(&cobra.Command{
		Use:   "release NAME",
		Short: "Stop a sync from managing its relations",
		Long: `Unregister a sync, for example to revoke access manually while its database is down. The tuples
are kept, and anyone may write them again. The sync can neither write nor register until you run
"pemba sync resume". This needs the "schema" scope, and is audited.

A released sync no longer restricts new schemas, and its max_age no longer makes queries fail.

With --relation, the sync releases only that relation, and continues with the others. Then apply
its file without the relation, or reclaim it with "pemba sync resume". Its tuples are kept.`,
		Example: `  pemba sync release shop
  pemba sync release shop --relation 'team#admin@user'`,
		Args: cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		shapes, err := parseShapes(relations)
		if err != nil {
			return err
		}

		if len(shapes) > 0 {
			return s.WrapWriteError(syncclient.New(s.Client).ReleaseShapes(ctx, env.Tenant, args[0], shapes),
				`it is unknown whether the relations were released; "pemba sync list" shows them`)
		}
		return s.WrapWriteError(syncclient.New(s.Client).Release(ctx, env.Tenant, args[0]), "it is unknown whether the sync was released; releasing it again is safe")
	})

	cmd.Flags().StringArrayVar(&relations, "relation", nil, "release only this `SHAPE`, such as doc#viewer@user; repeatable")
	return cmd
}

// parseShapes parses the values of --relation.
func parseShapes(texts []string) ([]tuple.Shape, error) {
	var shapes []tuple.Shape
	for _, text := range texts {
		shape, err := tuple.ParseShape(text)
		if err != nil {
			return nil, fmt.Errorf("--relation: %w", err)
		}
		shapes = append(shapes, shape)
	}
	return shapes, nil
}

func newResumeCommand(env *cli.Env) *cobra.Command {
	return env.TenantCommand(&cobra.Command{
		Use:   "resume NAME",
		Short: "Resume a released sync",
		Long: `Make a released sync manage its relations again. Its follower then syncs the tuples with the
database, which undoes any manual changes, so make those in the database first. It also reclaims
the relations that were released individually and are still in the sync's file. This needs the
"schema" scope, and is audited.`,
		Example: "  pemba sync resume shop",
		Args:    cli.ExactArgs(1),
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		err := syncclient.New(s.Client).Resume(ctx, env.Tenant, args[0])
		return s.WrapWriteError(err, `it is unknown whether the sync was resumed; "pemba sync list" shows its state`)
	})
}
