package cli

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
)

// RunFunc is the function of a client command. s is connected.
type RunFunc func(ctx context.Context, s *Servers, args []string) error

// TenantCommand completes a command that sends requests about a tenant.
func (env *Env) TenantCommand(cmd *cobra.Command, w RunFunc) *cobra.Command {
	cmd.RunE = env.WithServers(w)
	return env.AddTenantFlags(cmd)
}

// ClusterCommand completes a command whose requests are not about one tenant.
func (env *Env) ClusterCommand(cmd *cobra.Command, w RunFunc) *cobra.Command {
	cmd.RunE = env.WithServers(w)
	return env.AddClientFlags(cmd)
}

func (env *Env) WithServers(w RunFunc) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		s, err := env.Dial()
		if err != nil {
			return err
		}
		defer s.Close()
		defer s.age.note(env.Err)
		return w(cmd.Context(), s, args)
	}
}

// Invoker sends a request: servers.call or servers.persist.
type Invoker func(context.Context, attemptFunc) error

// Call calls a unary method, given as the constructor of a generated client and
// one of its methods, and returns the reply.
func Call[C, Q, R any](ctx context.Context, options Invoker, client func(grpc.ClientConnInterface) C,
	method func(C, context.Context, *Q, ...grpc.CallOption) (*R, error), request *Q) (*R, error) {
	var reply *R
	err := options(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		reply, err = method(client(conn), ctx, request)
		return err
	})
	return reply, err
}
