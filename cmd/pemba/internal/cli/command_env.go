package cli

import (
	"context"
	"net"
	"time"

	"github.com/spf13/cobra"
)

// DefaultAddr is the default of --addr.
const DefaultAddr = "127.0.0.1:50051"

// An Env holds the standard streams and the common flags of commands that talk to servers. The flag fields
// are not set until the command runs.
type Env struct {
	*IO
	Addrs   string
	Tenant  string
	Timeout time.Duration
	Reason  string
	// Dialer, if not nil, opens connections in place of TCP. It is for tests.
	Dialer func(context.Context, string) (net.Conn, error)

	CredentialFlags
}

// AddTenantFlags is like AddClientFlags, but also adds --tenant.
func (env *Env) AddTenantFlags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&env.Tenant, "tenant", "", "`NAME` of the tenant (default: the default tenant)")
	FromEnv(cmd, "tenant")
	return env.AddClientFlags(cmd)
}

// AddReasonFlag adds --reason to a command that makes changes. WithServers sends the reason with each
// request. It returns cmd.
func (env *Env) AddReasonFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&env.Reason, "reason", "", "the reason for this change: one line of `TEXT` for the audit trail")
	return cmd
}

// AddClientFlags is like AddConnectionFlags, but also adds the key and TLS flags. It returns cmd.
func (env *Env) AddClientFlags(cmd *cobra.Command) *cobra.Command {
	env.AddConnectionFlags(cmd)
	env.CredentialFlags.addFlags(cmd)
	return cmd
}

// AddConnectionFlags adds --addr, --timeout and --json.
func (env *Env) AddConnectionFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&env.Addrs, "addr", DefaultAddr, "server addresses, `HOST:PORT[,HOST:PORT...]`; the client fails over between them")
	f.BoolVar(&env.JSON, "json", false, "print JSON")
	f.DurationVar(&env.Timeout, "timeout", 10*time.Second, "timeout for a request, or for the next part of a streamed response")
	MarkConnectionFlags(cmd, "addr", "timeout")
}
