package opscmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/forwardauth"
	"github.com/pemba-authz/pemba/internal/system"
)

// forwardAuthCommand is "pemba forward-auth" with its flags.
type forwardAuthCommand struct {
	env                                  *cli.Env
	routes, listen, adminAddr, logFormat string
	allowPlaintext, dryRun               bool
	// config is the parsed routes file.
	config *forwardauth.Config
}

// NewForwardAuthCommand returns "pemba forward-auth".
func NewForwardAuthCommand(env *cli.Env) *cobra.Command {
	const defaultTimeout = time.Second
	auth := &forwardAuthCommand{env: env}
	cmd := env.AddTenantFlags(&cobra.Command{
		Use:   "forward-auth --routes FILE [--dry-run METHOD URL]",
		Short: "Authorize requests for a gateway such as nginx, Traefik, Caddy or Envoy",
		Long: `Serve a gateway's authorization subrequests. The routes file maps each request to a check,
which goes to the cluster or edge in --addr. The key needs only the check scope.

The response is 200 with the header Pemba-Subject, 401 without a valid identity, 403 for a
missing scope or a denied, unmatched or ambiguous request, or 503 if there is no decision
within --timeout.

The command reloads the routes file when it changes and on SIGHUP, and keeps the old routes if
the new ones are invalid. On SIGINT or SIGTERM, it finishes in-flight requests and stops.

The command and its routes file are beta, and may change in a minor release.`,
		Example: `  pemba forward-auth --routes routes.yaml --admin-addr 127.0.0.1:9091
  pemba forward-auth --routes routes.yaml --dry-run GET /documents/plan`,
		Annotations: map[string]string{cli.LongRunning: "true"},
		Args:        cli.MaxArgs(2),
	})

	flags := cmd.Flags()
	flags.StringVar(&auth.routes, "routes", "", "YAML `FILE` with the routes (required)")
	flags.StringVar(&auth.listen, "listen", "127.0.0.1:50060", "serve subrequests over plain HTTP on `HOST:PORT`")
	flags.BoolVar(&auth.allowPlaintext, "allow-plaintext", false, "allow a non-loopback address in --listen, although tokens arrive in plaintext")
	flags.StringVar(&auth.adminAddr, "admin-addr", "", "serve /metrics, /healthz and /readyz over plain HTTP on `HOST:PORT`")
	flags.StringVar(&auth.logFormat, "log-format", "text", "log `FORMAT`: text or json")
	flags.BoolVar(&auth.dryRun, "dry-run", false,
		"print the route and the check for METHOD and URL without a server; exit with code 1 if the request is rejected")

	timeout := flags.Lookup("timeout")
	timeout.DefValue = defaultTimeout.String()
	timeout.Usage = "respond with 503 if a decision takes longer [$PEMBA_TIMEOUT]"

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case auth.routes == "":
			return cli.UsageError(cmd, "--routes is required")
		case auth.dryRun && len(args) != 2, !auth.dryRun && len(args) != 0:
			return cli.UsageError(cmd, "--dry-run, METHOD and URL must be used together")
		}

		data, err := os.ReadFile(auth.routes)
		if err != nil {
			return fmt.Errorf("--routes: %w", err)
		}
		if auth.config, err = forwardauth.Parse(auth.routes, data); err != nil {
			return err
		}

		if auth.dryRun {
			unused := append([]string{"listen", "allow-plaintext", "admin-addr", "log-format", "tenant", "timeout"}, cli.ConnectionFlags...)
			if err := cli.RejectFlags(cmd, "with --dry-run", unused...); err != nil {
				return err
			}
			return auth.printRoute(args[0], args[1])
		}

		// env.Timeout holds the default of the other commands, which is too long here.
		if !timeout.Changed && os.Getenv(cli.EnvName("timeout")) == "" {
			env.Timeout = defaultTimeout
		}
		return env.WithServers(auth.serve)(cmd, args)
	}
	return cmd
}

func (f *forwardAuthCommand) serve(ctx context.Context, s *cli.Servers, _ []string) error {
	log := f.env.NewLogger(slog.LevelInfo, f.logFormat == "json" || f.env.JSON)
	switch host, _, err := net.SplitHostPort(f.listen); {
	case err == nil && !system.IsLoopback(host) && !f.allowPlaintext:
		return fmt.Errorf("--listen %s is not a loopback address, and tokens would arrive in plaintext; add --allow-plaintext if you trust the network", f.listen)
	case f.logFormat != "text" && f.logFormat != "json":
		return fmt.Errorf("--log-format %q: expected text or json", f.logFormat)
	}

	// Unlike the client of short-lived commands, this one monitors the servers and merges concurrent checks.
	c, err := client.Dial(client.Config{Addrs: s.Addrs, DialOptions: s.Options, Tenant: f.env.Tenant, Timeout: s.Timeout, Merge: client.MergeAlways})
	if err != nil {
		return err
	}
	defer c.Close()

	reloads := make(chan os.Signal, 1)
	signal.Notify(reloads, syscall.SIGHUP)
	defer signal.Stop(reloads)

	listener, err := net.Listen("tcp", f.listen)
	if err != nil {
		return fmt.Errorf("--listen: listen on %s: %w", f.listen, system.RootCause(err))
	}
	defer listener.Close()

	var admin net.Listener
	if f.adminAddr != "" {
		if admin, err = net.Listen("tcp", f.adminAddr); err != nil {
			return fmt.Errorf("--admin-addr: listen on %s: %w", f.adminAddr, system.RootCause(err))
		}
		log.Info("serving metrics and probes", "addr", admin.Addr().String())
	}

	log.Info("serving subrequests", "addr", listener.Addr().String())
	return s.WrapError(forwardauth.New(f.config, c, s.Timeout, log, f.env.LogMetrics()).Serve(ctx, listener, admin, reloads))
}

// printRoute prints the route and the check for a request. url is a path, or an absolute URL if the host matters.
func (f *forwardAuthCommand) printRoute(method, url string) error {
	// url.Parse would repair some URLs that must be rejected.
	host, uri := "host.invalid", url
	if scheme, rest, _ := strings.Cut(url, "://"); scheme == "http" || scheme == "https" {
		host, uri, _ = strings.Cut(rest, "/")
		uri = "/" + uri
	}

	var result map[string]string
	var text string
	var status error
	route, object, err := f.config.Resolve(method, host, uri)
	switch {
	case err != nil:
		result = map[string]string{"state": "rejected", "message": err.Error()}
		text = "rejected: " + err.Error()
		status = cli.ExitStatus(cli.ExitNo)
	case route.Public:
		result = map[string]string{"state": "public", "route": route.Match}
		text = fmt.Sprintf("route: %s\ncheck: none, the route is public", route.Match)
	case route.Authenticated:
		result = map[string]string{"state": "authenticated", "route": route.Match}
		text = fmt.Sprintf("route: %s\ncheck: none, the route admits every signed-in user", route.Match)
	default:
		result = map[string]string{
			"state":       "protected",
			"route":       route.Match,
			"object":      object.String(),
			"permission":  route.Permission,
			"consistency": route.Consistency,
		}
		text = fmt.Sprintf("route: %s\ncheck: %s %s %s:SUBJECT (consistency %s)", route.Match, object, route.Permission, f.config.Subject.Type, route.Consistency)
	}

	if err == nil {
		for _, detail := range routeDetails(route) {
			result[detail[0]] = detail[1]
			text += "\n" + detail[0] + ": " + detail[1]
		}
	}

	if f.env.JSON {
		return cmp.Or(json.NewEncoder(f.env.Out).Encode(result), status)
	}
	_, err = fmt.Fprintln(f.env.Out, text)
	return cmp.Or(err, status)
}

// routeDetails returns the name and the value of each optional setting that a route has.
func routeDetails(route *forwardauth.Route) (details [][2]string) {
	if route.Scopes != nil {
		details = append(details, [2]string{"scopes", strings.Join(route.Scopes, " ")})
	}
	for _, name := range slices.Sorted(maps.Keys(route.Context)) {
		details = append(details, [2]string{"context." + name, route.Context[name]})
	}
	if route.WebSocket {
		details = append(details, [2]string{"websocket", "true"})
	}
	return details
}
