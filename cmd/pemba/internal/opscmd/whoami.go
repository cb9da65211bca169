package opscmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// NewWhoamiCommand returns the command "pemba whoami".
func NewWhoamiCommand(env *cli.Env) *cobra.Command {
	return env.ClusterCommand(&cobra.Command{
		Use:   "whoami",
		Short: "Print your name and your rights on the server",
		Long: `Print the name under which the audit trail knows you, what you have authenticated with,
and your rights: scopes, tenants, expiry and limits. The server's keys file sets them.`,
		Example: "  pemba whoami --key-file billing.key",
		Args:    cli.ExactArgs(0),
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		return runWhoami(ctx, env.IO, s)
	})
}

func runWhoami(ctx context.Context, stdio *cli.IO, s *cli.Servers) error {
	r, err := pb.NewCallerServiceClient(s).WhoAmI(ctx, &pb.WhoAmIRequest{})
	if err != nil {
		return err
	}
	if stdio.JSON {
		return cli.PrintMessage(stdio.Out, r)
	}
	w := tabwriter.NewWriter(stdio.Out, 0, 0, 2, ' ', 0)
	name := "anonymous; the server requires no key"
	if r.GetName() != "" {
		name = fmt.Sprintf("%s (%s)", r.GetName(), r.GetCredential())
	}
	expires := "never"
	if r.GetExpireTime() != nil {
		expires = r.GetExpireTime().AsTime().Format(time.RFC3339)
	}
	fmt.Fprintf(w, "caller\t%s\n", stdio.Cell(name))
	fmt.Fprintf(w, "scopes\t%s\n", strings.Join(r.GetScopes(), " "))
	fmt.Fprintf(w, "tenants\t%s\n", cmp.Or(strings.Join(r.GetTenants(), " "), "all"))
	fmt.Fprintf(w, "expires\t%s\n", expires)
	fmt.Fprintf(w, "requests\t%s\n", perSecond(r.GetRequestsPerSecond()))
	return w.Flush()
}

func perSecond(limit uint32) string {
	if limit == 0 {
		return "no limit"
	}
	return fmt.Sprintf("%d per second on each node", limit)
}
