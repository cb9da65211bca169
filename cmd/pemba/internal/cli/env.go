package cli

import (
	"context"
	"net"
	"time"

	"github.com/spf13/cobra"
)

// Env is what a client command receives: the streams, and the values of the flags that all client
// commands share. The flags have their values when the command runs.
type Env struct {
	*IO
	Addrs   string
	Tenant  string
	Timeout time.Duration
	Dialer  func(context.Context, string) (net.Conn, error) // nil = TCP; tests use another one
	CredentialFlags
}

// AddTenantFlags adds the flags of a command that asks a server about a tenant.
func (env *Env) AddTenantFlags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&env.Tenant, "tenant", "", "name of the tenant (default: the default tenant)")
	FromEnv(cmd, "tenant")
	return env.AddClientFlags(cmd)
}

// AddClientFlags adds the flags of a command that asks a server.
func (env *Env) AddClientFlags(cmd *cobra.Command) *cobra.Command {
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.addFlags(cmd)
	return cmd
}

// AddConnectionFlags adds the flags of a command that sends requests to servers, without those for
// authentication.
func (env *Env) AddConnectionFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&env.Addrs, "addr", "127.0.0.1:50051", "addresses of servers, `HOST:PORT[,HOST:PORT...]`; the client fails over between them")
	f.BoolVar(&env.JSON, "json", false, "print JSON")
	f.DurationVar(&env.Timeout, "timeout", 10*time.Second, "timeout of a request, or of the next part of a streamed response")
	MarkConnectionFlags(cmd, "addr", "timeout")
}
