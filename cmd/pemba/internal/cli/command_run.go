package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
)

// A RunFunc implements a command that talks to servers. The connections of s are closed after the function
// returns.
type RunFunc func(ctx context.Context, s *Servers, args []string) error

// TenantCommand sets up cmd as a command that operates on one tenant, and returns cmd. It adds the connection
// and tenant flags. Executing the command calls the given function.
func (env *Env) TenantCommand(cmd *cobra.Command, run RunFunc) *cobra.Command {
	cmd.RunE = env.WithServers(run)
	return env.AddTenantFlags(cmd)
}

// ClusterCommand sets up cmd as a command that talks to servers but needs no tenant, and returns cmd. It adds
// the connection flags. Executing the command calls the given function.
func (env *Env) ClusterCommand(cmd *cobra.Command, run RunFunc) *cobra.Command {
	cmd.RunE = env.WithServers(run)
	return env.AddClientFlags(cmd)
}

// WithServers returns a function for cobra's RunE that dials the servers, calls run, and closes the
// connections. It prints a note if a response was based on stale data.
func (env *Env) WithServers(run RunFunc) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		s, err := env.Dial()
		if err != nil {
			return err
		}
		defer s.Close()
		defer s.age.note(env.Err)
		return run(client.WithReason(cmd.Context(), env.Reason), s, args)
	}
}

// Retrying wraps a RunFunc so that its requests are retried until the timeout (see [Servers.Retrying]).
// Long-running commands use it to survive a server failure.
func Retrying(run RunFunc) RunFunc {
	return func(ctx context.Context, s *Servers, args []string) error { return run(ctx, s.Retrying(), args) }
}
