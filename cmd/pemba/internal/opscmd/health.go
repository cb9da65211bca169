package opscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
)

// NewHealthCommand returns the command "pemba health".
func NewHealthCommand(stdio *cli.IO) *cobra.Command {
	var addr string
	var alive bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Report whether a node is ready, for container health checks",
		Long: `Query a node's admin port to see whether it is ready to serve requests. The exit code is 0
if it is and 1 if it is not or does not respond. The admin port uses plain HTTP and needs no
key or certificate. In a container, the command finds the port in the node's own environment
variables or configuration file. For nodes on other machines, "pemba cluster status" is more
useful.`,
		Example: `  pemba health
  pemba health --liveness
  pemba health --config /etc/pemba/pemba.yaml`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			url, err := healthURL(addr, alive)
			if err != nil {
				return err
			}

			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			text, ok := getHealth(ctx, url)
			cli.Println(stdio.Out, cli.Verdict(ok).Text(text))
			if !ok {
				return cli.ExitStatus(cli.ExitNo)
			}
			return nil
		},
	}

	f := cmd.Flags()
	f.StringVar(&addr, "admin-addr", defaultAdminAddr, "admin address of the node, `HOST:PORT`")
	f.BoolVar(&alive, "liveness", false, "check only that the process responds (liveness): a node that is not ready must not be restarted")
	f.DurationVar(&timeout, "timeout", 5*time.Second, "how long to wait for a response")
	cli.FromEnv(cmd, "admin-addr")
	addConfig(cmd, flagSources{})
	return cmd
}

// healthURL returns the URL of a node's readiness or liveness probe, given the node's --admin-addr. If the
// node listens on all interfaces, the URL uses localhost.
func healthURL(addr string, alive bool) (string, error) {
	if addr == "off" {
		return "", fmt.Errorf("--admin-addr off: the node has no admin port; ask its client port with \"pemba cluster status\"")
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil || port == "" {
		return "", fmt.Errorf("--admin-addr %q: expected HOST:PORT, for example %s", addr, defaultAdminAddr)
	}
	ip := net.ParseIP(host)
	if host == "" || (ip != nil && ip.IsUnspecified()) {
		host = "localhost"
	}
	path := "/readyz"
	if alive {
		path = "/healthz"
	}
	return "http://" + net.JoinHostPort(host, port) + path, nil
}

// maxHealthBytes limits how much of a probe's response is printed.
const maxHealthBytes = 1000

// getHealth requests a health probe and reports whether it succeeded. It also returns the start of the
// response body, or the error message if the request failed.
func getHealth(ctx context.Context, url string) (text string, ok bool) {
	page, err := getAdminPage(ctx, url)
	if err != nil {
		return err.Error(), false
	}
	return shortLine(page), true
}

// shortLine returns the start of a response body as a single line.
func shortLine(page string) string {
	return cli.OneLine(strings.TrimSpace(page[:min(len(page), maxHealthBytes)]))
}

// getAdminPage fetches a page from a node's admin port. If the HTTP status is not 200, the error contains the
// start of the response body.
func getAdminPage(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	request.Header.Set("User-Agent", cli.UserAgent())
	// Leave Proxy unset, so that proxy environment variables are ignored.
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	reply, err := client.Do(request)
	if errors.Is(err, context.DeadlineExceeded) {
		return "", fmt.Errorf("no answer from %s in time; the node is hung, or a firewall is dropping the connection", request.URL.Host)
	}
	if err != nil {
		return "", fmt.Errorf("no answer from %s (%w); the node is not running, or it uses a different --admin-addr", request.URL.Host, system.RootCause(err))
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		return "", fmt.Errorf("read the answer from %s: %w", request.URL.Host, err)
	}
	if reply.StatusCode != http.StatusOK {
		return "", errors.New(cmp.Or(shortLine(string(body)), reply.Status))
	}
	return string(body), nil
}
