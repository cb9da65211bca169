package opscmd

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/clusterconfig"
	"github.com/pemba-authz/pemba/commitlog"
)

func newConfigInitCommand(stdio *cli.IO) *cobra.Command {
	var config clusterconfig.Config
	cmd := &cobra.Command{
		Use:   "init --hosts HOST,HOST,HOST --out DIR",
		Short: "Generate the certificates, keys and configuration for a new cluster",
		Long: `Generate all files for a secure cluster: a CA, an initial key with full access, and a
directory for each node with its certificate and configuration. Then print what to copy
and run. No file is overwritten. Keep the directory off the nodes: with the CA's key, any
machine can join the cluster.

A node uses port 50051 for clients, 7070 for other nodes and 9464 for metrics. With
HOST:PORT, it uses PORT and the next two. Nodes with loopback addresses run on this
machine, from their directories. "pemba config update" renews certificates and adds nodes.`,
		Example: `  pemba config init --hosts pemba1.example.com,pemba2.example.com,pemba3.example.com --out cluster
  pemba config init --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --extra-names pemba.example.com --out cluster
  pemba config init --hosts 127.0.0.1:50051,127.0.0.1:50061,127.0.0.1:50071 --out cluster`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(config.Nodes) == 0 || config.Dir == "" {
				return cli.UsageError(cmd, "--hosts and --out are required")
			}

			d, err := clusterconfig.Create(config)
			if err != nil {
				return err
			}
			printPlanWarnings(stdio.Err, d.Plan(), d.Plan().Nodes)
			printCreated(stdio.Out, d, config.Dir)
			return nil
		},
	}

	cmd.Flags().StringSliceVar(&config.Nodes, "hosts", nil, "DNS names or IP addresses of the nodes, `HOST[:PORT],...`")
	cmd.Flags().StringVar(&config.Dir, "out", "", "write the files into this `DIR`")
	cmd.Flags().StringSliceVar(&config.Names, "extra-names", nil,
		"additional `NAMES` or addresses that clients use to reach the nodes, such as a load balancer's")
	addDaysFlag(cmd, &config.Days)
	return cmd
}

func newConfigUpdateCommand(stdio *cli.IO) *cobra.Command {
	var dir string
	var days int
	var renew bool
	var add []string
	cmd := &cobra.Command{
		Use:   "update --dir DIR",
		Short: "Renew the certificates of a cluster, or add nodes",
		Long: `Update a directory created by "pemba config init", and print what to copy and run.
Running nodes need no restart.

--renew replaces every node's node.crt, even if it has expired. Keys and the CA stay the
same, so clients need no change. --add writes directories for additional nodes, each with
a copy of DIR/keys.txt. When you revoke a key, remove it from that file, too. Both take
hosts and names from DIR/cluster.yaml. When you remove a node, delete its entry there and
its directory.`,
		Example: `  pemba config update --dir cluster --renew
  pemba config update --dir cluster --add pemba4.example.com,pemba5.example.com`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			hasOneAction := (renew && len(add) == 0) || (!renew && len(add) > 0)
			if dir == "" || !hasOneAction {
				return cli.UsageError(cmd, "--dir is required, and either --renew or --add")
			}

			d, err := clusterconfig.Open(dir, days)
			if err != nil {
				return err
			}

			if renew {
				if err := d.Renew(); err != nil {
					return err
				}
				printRenewed(stdio.Out, d)
				return nil
			}

			added, err := d.Add(add)
			if err != nil {
				return err
			}
			printPlanWarnings(stdio.Err, d.Plan(), added)
			printAdded(stdio.Out, d, added)
			return nil
		},
	}

	cmd.Flags().StringVar(&dir, "dir", "", "`DIR` created by \"pemba config init\"")
	cmd.Flags().BoolVar(&renew, "renew", false, "replace the certificates of all nodes")
	cmd.Flags().StringSliceVar(&add, "add", nil, "DNS names or IP addresses of additional nodes, `HOST[:PORT],...`")
	addDaysFlag(cmd, &days)
	return cmd
}

func addDaysFlag(cmd *cobra.Command, days *int) {
	cmd.Flags().IntVar(days, "days", 365, "`NUMBER` of days that node certificates are valid")
}

// shellPath returns a path in the cluster's directory, quoted for a shell if necessary.
func shellPath(d *clusterconfig.Dir, elems ...string) string { return cli.ShellWord(d.Path(elems...)) }

func expiryDate(d *clusterconfig.Dir) string { return d.Expiry().UTC().Format(time.DateOnly) }

func printPlanWarnings(w io.Writer, plan clusterconfig.Plan, added []clusterconfig.Node) {
	for _, warning := range plan.Warnings(added) {
		fmt.Fprintf(w, "note: %s\n", warning)
	}
}

// printCreated prints the user's next steps after "pemba config init". The name argument is the directory as
// the user typed it.
func printCreated(w io.Writer, d *clusterconfig.Dir, name string) {
	fmt.Fprintf(w, "Wrote %s. Keep it safe and off the nodes: %s signs their certificates, and %s may do everything.\n",
		name, clusterconfig.CAKeyFile, clusterconfig.AdminKeyFile)
	printStart(w, d, d.Plan().Nodes)
	if !d.Plan().IsLocal() {
		fmt.Fprintf(w, "\nWhen the cluster exists, run on each node:\n  sudo sed -i /bootstrap-expect/d %s/%s\n",
			clusterconfig.InstalledConfigDir, clusterconfig.ConfigFile)
	}
	fmt.Fprintf(w, "\nThe certificates expire on %s. Before that, run \"pemba config update --dir %s --renew\".\n", expiryDate(d), shellPath(d))
}

func printAdded(w io.Writer, d *clusterconfig.Dir, nodes []clusterconfig.Node) {
	for _, n := range nodes {
		fmt.Fprintf(w, "Wrote %s.\n", d.Path(n.ID))
	}
	if !d.Plan().IsLocal() {
		fmt.Fprintf(w, "If you have changed %s only on the nodes, replace the new copy with theirs: it may have keys that you have revoked.\n",
			clusterconfig.KeysFile)
	}
	printStart(w, d, nodes)
	fmt.Fprintf(w, "\nFinally, update this line in every other node's %s. No restart is needed:\n  join: %q\n",
		clusterconfig.ConfigFile, strings.Join(d.Plan().ClientAddrs(), ","))
}

// printStart prints the commands that start the nodes and wait until they have joined.
func printStart(w io.Writer, d *clusterconfig.Dir, nodes []clusterconfig.Node) {
	if d.Plan().IsLocal() {
		fmt.Fprintln(w, "\nStart the nodes:")
		for _, n := range nodes {
			fmt.Fprintf(w, "  pemba serve --config %s &\n", shellPath(d, n.ID, clusterconfig.ConfigFile))
		}
	} else {
		fmt.Fprintln(w, "\nCopy the files:")
		for _, n := range nodes {
			fmt.Fprintf(w, "  scp -r %s %s\n", shellPath(d, n.ID), scpTarget(n, "pemba-config"))
		}
		fmt.Fprintf(w, "\nOn each of these machines, install the package of pemba, and run:\n"+
			"  sudo install -m 640 -g pemba pemba-config/* %s && rm -r pemba-config\n  sudo systemctl enable --now pemba\n",
			clusterconfig.InstalledConfigDir)
	}
	flags := fmt.Sprintf("--voters %d", len(d.Plan().Nodes))
	if len(d.Plan().Nodes) == 2 {
		flags += " --ignore " + string(commitlog.ProblemTwoVoters)
	}
	fmt.Fprintf(w, "\nWait for the cluster:\n  export PEMBA_ADDR=%s PEMBA_TLS_CA=%s PEMBA_KEY_FILE=%s\n  pemba cluster status --wait %s --timeout 1m\n",
		cli.ShellWord(strings.Join(d.Plan().ClientAddrs(), ",")),
		shellPath(d, clusterconfig.CACertFile), shellPath(d, clusterconfig.AdminKeyFile), flags)
}

func printRenewed(w io.Writer, d *clusterconfig.Dir) {
	fmt.Fprintf(w, "The new certificates expire on %s. Nodes load them within seconds.\n", expiryDate(d))
	if d.Plan().IsLocal() {
		return
	}
	fmt.Fprintln(w, "\nCopy the files:")
	for _, n := range d.Plan().Nodes {
		fmt.Fprintf(w, "  scp %s %s\n", shellPath(d, n.ID, clusterconfig.NodeCertFile), scpTarget(n, clusterconfig.NodeCertFile))
	}
	fmt.Fprintf(w, "\nOn each of these machines, run:\n  sudo install -m 640 -g pemba %s %s && rm %[1]s\n",
		clusterconfig.NodeCertFile, clusterconfig.InstalledConfigDir)
}

// scpTarget returns the HOST:FILE argument for copying a file to a node with scp. It puts IPv6 addresses in
// brackets.
func scpTarget(n clusterconfig.Node, file string) string {
	if strings.Contains(n.Host, ":") {
		return "'[" + n.Host + "]:" + file + "'"
	}
	return n.Host + ":" + file
}
