package opscmd

import (
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newConfigInitCommand(stdio *cli.IO) *cobra.Command {
	d := &clusterDir{plan: &clusterPlan{}}
	var nodes []string
	cmd := &cobra.Command{
		Use:   "init --nodes HOST,HOST,HOST --out DIR",
		Short: "Write the certificates, keys and configurations of a new cluster",
		Long: `Write all files of a secured cluster: a certificate authority, a first key that may do
everything, and a directory for each node with its certificate and configuration. Then
print what to copy and run. No file is overwritten. Keep the directory off the nodes:
with the authority's key, any machine can join the cluster.

A node uses the ports 50051 for clients, 7070 for other nodes and 9464 for metrics. With
HOST:PORT, it uses PORT and the next two. Nodes with loopback addresses run on this
machine, from their directories. "pemba config update" renews certificates and adds nodes.`,
		Example: `  pemba config init --nodes pemba1.example.com,pemba2.example.com,pemba3.example.com --out cluster
  pemba config init --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --names pemba.example.com --out cluster
  pemba config init --nodes 127.0.0.1:50051,127.0.0.1:50061,127.0.0.1:50071 --out cluster`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(nodes) == 0 || d.name == "" {
				return cli.UsageError(cmd, "--nodes and --out are required")
			}
			if len(nodes) > cluster.MaxFounders {
				return fmt.Errorf(`--nodes: at most %d nodes can form a cluster; add the others with "pemba config update"`, cluster.MaxFounders)
			}
			if err := checkDays(d.days); err != nil {
				return err
			}
			if _, err := d.plan.add(nodes); err != nil {
				return err
			}
			if err := d.create(); err != nil {
				return err
			}
			printNotes(stdio.Err, d.plan, d.plan.Nodes)
			printCreated(stdio.Out, d)
			return nil
		},
	}
	cmd.Flags().StringSliceVar(&nodes, "nodes", nil, "DNS names or IP addresses of the nodes, `HOST[:PORT],...`")
	cmd.Flags().StringVar(&d.name, "out", "", "write the files into this `DIR`")
	cmd.Flags().StringSliceVar(&d.plan.Names, "names", nil, "further `NAMES` or addresses under which clients reach the nodes, such as that of a load balancer")
	addDaysFlag(cmd, d)
	return cmd
}

func newConfigUpdateCommand(stdio *cli.IO) *cobra.Command {
	d := &clusterDir{}
	var renew bool
	var add []string
	cmd := &cobra.Command{
		Use:   "update --dir DIR",
		Short: "Renew the certificates of a cluster, or add nodes",
		Long: `Change a directory that "pemba config init" has written, and print what to copy and run.
Running nodes need no restart.

--renew replaces node.crt of every node, also if it has expired. Keys and the authority
stay, so clients need no change. --add writes the directories of further nodes, each with
a copy of DIR/keys.txt. Both take hosts and names from DIR/cluster.yaml.`,
		Example: `  pemba config update --dir cluster --renew
  pemba config update --dir cluster --add pemba4.example.com,pemba5.example.com`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if d.name == "" || renew == (len(add) > 0) {
				return cli.UsageError(cmd, "--dir is required, and either --renew or --add")
			}
			if err := checkDays(d.days); err != nil {
				return err
			}
			if err := d.open(); err != nil {
				return err
			}
			if renew {
				err := d.renew()
				if err == nil {
					printRenewed(stdio.Out, d)
				}
				return err
			}
			nodes, err := d.add(add)
			if err == nil {
				printNotes(stdio.Err, d.plan, nodes)
				printAdded(stdio.Out, d, nodes)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&d.name, "dir", "", "`DIR` that \"pemba config init\" has written")
	cmd.Flags().BoolVar(&renew, "renew", false, "replace the certificates of all nodes")
	cmd.Flags().StringSliceVar(&add, "add", nil, "DNS names or IP addresses of further nodes, `HOST[:PORT],...`")
	addDaysFlag(cmd, d)
	return cmd
}

func addDaysFlag(cmd *cobra.Command, d *clusterDir) {
	cmd.Flags().IntVar(&d.days, "days", 365, "`NUMBER` of days for which the certificates of nodes are valid")
}

func checkDays(days int) error {
	if days < 1 || days > authorityDays {
		return errors.New("--days must be between 1 and 3650")
	}
	return nil
}

// word returns a path in d for a shell.
func (d *clusterDir) word(parts ...string) string { return cli.ShellWord(d.path(parts...)) }

func (d *clusterDir) expiryText() string { return d.ca.expiry(d.days).UTC().Format(time.DateOnly) }

// printNotes warns of what is valid in a plan and its new nodes, but probably not wanted.
func printNotes(w io.Writer, p *clusterPlan, added []plannedNode) {
	if n := len(p.Nodes); n%2 == 0 {
		fmt.Fprintf(w, "note: %d nodes tolerate no more failures than %d\n", n, n-1)
	}
	for i, n := range p.Nodes {
		if p.isLocal() || !slices.Contains(added, n) {
			continue
		}
		if n.ports()[0] < 1024 {
			fmt.Fprintf(w, "note: %s needs a privilege for port %d, which the package's unit does not have\n", n.ID, n.Port)
		}
		if other := slices.IndexFunc(p.Nodes, func(o plannedNode) bool { return o.Host == n.Host }); other < i {
			fmt.Fprintf(w, "note: %s and %s would share %s and %s on %s; change the paths in %s\n",
				p.Nodes[other].ID, n.ID, installedConfig, installedData, n.Host, path.Join(n.ID, configName))
		}
	}
}

func printCreated(w io.Writer, d *clusterDir) {
	fmt.Fprintf(w, "Wrote %s. Keep it safe and off the nodes: %s signs their certificates, and %s may do everything.\n", d.name, authorityKeyName, adminKeyName)
	printStart(w, d, d.plan.Nodes)
	if !d.plan.isLocal() {
		fmt.Fprintf(w, "\nWhen the cluster exists, run on each node:\n  sudo sed -i /bootstrap-expect/d %s/%s\n", installedConfig, configName)
	}
	fmt.Fprintf(w, "\nThe certificates expire on %s. Before that, run \"pemba config update --dir %s --renew\".\n", d.expiryText(), d.word())
}

func printAdded(w io.Writer, d *clusterDir, nodes []plannedNode) {
	for _, n := range nodes {
		fmt.Fprintf(w, "Wrote %s.\n", d.path(n.ID))
	}
	if !d.plan.isLocal() {
		fmt.Fprintf(w, "If you have changed %s only on the nodes, replace the new copy with theirs: it may have keys that you have revoked.\n", keysName)
	}
	printStart(w, d, nodes)
}

// printStart prints how to start nodes and to wait for them.
func printStart(w io.Writer, d *clusterDir, nodes []plannedNode) {
	if d.plan.isLocal() {
		fmt.Fprintln(w, "\nStart the nodes:")
		for _, n := range nodes {
			fmt.Fprintf(w, "  pemba serve --config %s &\n", d.word(n.ID, configName))
		}
	} else {
		fmt.Fprintln(w, "\nCopy the files:")
		for _, n := range nodes {
			fmt.Fprintf(w, "  scp -r %s %s\n", d.word(n.ID), scpTarget(n, "pemba-config"))
		}
		fmt.Fprintf(w, "\nOn each of these machines, install the package of pemba, and run:\n"+
			"  sudo install -m 640 -g pemba pemba-config/* %s && rm -r pemba-config\n  sudo systemctl enable --now pemba\n", installedConfig)
	}
	fmt.Fprintf(w, "\nWait for the cluster:\n  export PEMBA_ADDR=%s PEMBA_TLS_CA=%s PEMBA_KEY_FILE=%s\n  pemba cluster status --wait --voters %d --timeout 1m\n",
		cli.ShellWord(strings.Join(d.plan.addrs(), ",")), d.word(authorityCertName), d.word(adminKeyName), len(d.plan.Nodes))
}

func printRenewed(w io.Writer, d *clusterDir) {
	fmt.Fprintf(w, "The new certificates expire on %s. Nodes load them within seconds.\n", d.expiryText())
	if d.plan.isLocal() {
		return
	}
	fmt.Fprintln(w, "\nCopy the files:")
	for _, n := range d.plan.Nodes {
		fmt.Fprintf(w, "  scp %s %s\n", d.word(n.ID, nodeCertName), scpTarget(n, nodeCertName))
	}
	fmt.Fprintf(w, "\nOn each of these machines, run:\n  sudo install -m 640 -g pemba %s %s && rm %[1]s\n", nodeCertName, installedConfig)
}

func scpTarget(n plannedNode, file string) string {
	if strings.Contains(n.Host, ":") {
		return "'[" + n.Host + "]:" + file + "'"
	}
	return n.Host + ":" + file
}
