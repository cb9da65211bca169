package opscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/wait"
)

// A rollout is a pending change to the Kubernetes StatefulSet that runs the cluster's voters.
type rollout struct {
	namespace, statefulSet, domain string
	// The from and to fields describe the StatefulSet before and after the change, in the form
	// REPLICAS/CHECKSUM.
	from, to string
	timeout  time.Duration
	// probe asks one pod for the list of voters, and fails if the pod is not ready. Tests replace it;
	// otherwise it calls readVoters.
	probe func(ctx context.Context, host string) (voters []string, err error)
}

func newRolloutCheckCommand(stdio *cli.IO) *cobra.Command {
	r := rollout{probe: func(ctx context.Context, host string) ([]string, error) {
		_, port, _ := net.SplitHostPort(defaultAdminAddr) // the constant is valid
		return readVoters(ctx, net.JoinHostPort(host, port))
	}}
	cmd := &cobra.Command{
		Use:   "rollout-check",
		Short: "Reject a Helm chart change that could lose the quorum",
		Long: `The Helm chart runs this command before each upgrade and rollback. It asks the pods' admin
ports whether they are ready, and which nodes are voters. It rejects a change that would
leave a voter without a pod. When the pod template changes, Kubernetes first stops the pod
with the highest number, even if another one is down. So the command also rejects that
change unless the other pods are ready and there are at least three voters. It then prints
how to proceed, and the exit code is 1. A single node can always be restarted.`,
		Example: `  pemba cluster rollout-check --namespace authz --statefulset pemba \
      --domain pemba-voters.authz.svc.cluster.local --old-state 3/1f0c --new-state 3/9a4e`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return r.check(cmd.Context(), stdio.Out) },
	}
	f := cmd.Flags()
	f.StringVar(&r.namespace, "namespace", "default", "`namespace` of the StatefulSet")
	f.StringVar(&r.statefulSet, "statefulset", "pemba", "`name` of the voters' StatefulSet")
	f.StringVar(&r.domain, "domain", "pemba-voters", "DNS `name` of its headless Service")
	f.StringVar(&r.from, "old-state", "", "its `REPLICAS/CHECKSUM` before the change; anything else means that it does not exist yet")
	f.StringVar(&r.to, "new-state", "", "its `REPLICAS/CHECKSUM` after the change, with a checksum of the pod template")
	f.DurationVar(&r.timeout, "timeout", 30*time.Second, "how long to wait for voters that are not ready")
	return cmd
}

// parseRolloutState splits REPLICAS/CHECKSUM.
func parseRolloutState(text string) (replicas int, checksum string, ok bool) {
	number, checksum, _ := strings.Cut(text, "/")
	replicas, err := strconv.Atoi(number)
	return replicas, checksum, err == nil && replicas >= 0 && checksum != ""
}

// check waits up to r.timeout for the rollout to become safe. If it does not, check prints the reason and
// returns exit status 1. Scaling to zero replicas always passes, because it is a deliberate shutdown.
func (r *rollout) check(ctx context.Context, out io.Writer) error {
	after, newSum, ok := parseRolloutState(r.to)
	if !ok {
		return errors.New("--new-state: expected REPLICAS/CHECKSUM")
	}
	before, oldSum, exists := parseRolloutState(r.from)
	change := podChange{kept: min(before, after), after: after, shrinks: after < before, restarts: oldSum != newSum}
	if !exists || change.kept == 0 || (!change.shrinks && !change.restarts) {
		cli.Println(out, cli.Good.Text("the change needs no check"))
		return nil
	}

	end := time.Now().Add(r.timeout)
	for {
		danger, advice := r.findDanger(change, r.probePods(ctx, change.kept))
		switch {
		case danger == "" && change.kept == 1 && change.restarts:
			cli.Println(out, cli.Caution.Text("the change restarts the only voter"))
			return nil
		case danger == "":
			cli.Println(out, cli.Good.Text("the change keeps the quorum"))
			return nil
		case !time.Now().Before(end):
			cli.Println(out, cli.Bad.Text(danger+", so nothing was changed."))
			fmt.Fprint(out, advice)
			return cli.ExitStatus(cli.ExitNo)
		}
		if !wait.Sleep(ctx, time.Second) {
			return context.Cause(ctx)
		}
	}
}

// A podChange says what a rollout does to the pods.
type podChange struct {
	// kept is the number of pods that exist both before and after the change.
	kept int
	// after is the number of pods after the change.
	after int
	// shrinks is true if pods are deleted. restarts is true if the remaining pods are replaced.
	shrinks, restarts bool
}

// A podReport is the result of probing a pod.
type podReport struct {
	name string
	// voters holds the IDs of the cluster's voters, as this pod sees them. A node's ID is the name of its pod.
	voters []string
	// err says why the pod is not ready. If it is set, voters is empty.
	err error
}

// findDanger explains why a change is unsafe and what to do instead. It returns empty strings for a safe
// change. The probe results cover only the pods that remain after the change.
func (r *rollout) findDanger(change podChange, pods []podReport) (danger, advice string) {
	// After a membership change, pods may briefly disagree about the voters. Require the rollout to be safe
	// according to every ready pod.
	ready := slices.DeleteFunc(slices.Clone(pods), func(p podReport) bool { return p.err != nil })
	if len(ready) == 0 && (change.shrinks || len(pods) > 1) {
		return "The voters cannot be counted because no node is ready", r.adviseWithoutNodes(change, pods)
	}

	futurePods := r.podNames(change.after)
	for _, p := range ready {
		stranded := slices.DeleteFunc(slices.Clone(p.voters), func(id string) bool { return slices.Contains(futurePods, id) })
		if len(stranded) > 0 {
			return fmt.Sprintf("This change would leave %d of %d voters without a pod", len(stranded), len(p.voters)), adviseShrinking(stranded)
		}
	}

	if !change.restarts || len(pods) == 1 {
		return "", ""
	}

	// Only the last pod is allowed to be down. Kubernetes replaces that pod first, and waits until it is
	// ready before it stops another.
	down := slices.DeleteFunc(slices.Clone(pods[:len(pods)-1]), func(p podReport) bool { return p.err == nil })
	if len(down) > 0 {
		return "This change would stop a second voter", listReasons(down) + r.adviseRepair(down)
	}

	const minVotersForRestart = 3
	for _, p := range ready {
		if len(p.voters) >= minVotersForRestart {
			continue
		}
		advice = "\nFinish replacing the missing voter, or use \"pemba cluster promote\". Then try again.\n"
		if last := pods[len(pods)-1:]; last[0].err != nil {
			advice += listReasons(last) + r.adviseRepair(last)
		}
		return fmt.Sprintf("With fewer than three voters (%s), a restart would lose the quorum", strings.Join(p.voters, ", ")), advice
	}
	return "", ""
}

// podNames returns the pod names with ordinals 0 through count-1.
func (r *rollout) podNames(count int) []string {
	names := make([]string, count)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", r.statefulSet, i)
	}
	return names
}

// probePods probes the pods with ordinals 0 through count-1.
func (r *rollout) probePods(ctx context.Context, count int) []podReport {
	const probeTimeout = 3 * time.Second
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	pods := make([]podReport, count)
	var wg sync.WaitGroup
	for i, name := range r.podNames(count) {
		wg.Go(func() {
			voters, err := r.probe(ctx, name+"."+r.domain)
			pods[i] = podReport{name: name, voters: voters, err: err}
		})
	}
	wg.Wait()
	return pods
}

var voterMetric = regexp.MustCompile(`(?m)^pemba_raft_voter_info\{node_id="(.*)"\} 1$`)

// readVoters returns the IDs of the cluster's voters, as seen by the node at adminAddr. It reads them from
// the node's metrics, which need no key. It returns an error if the node is not ready, because the node's
// view of the membership may then be out of date.
func readVoters(ctx context.Context, adminAddr string) (voters []string, err error) {
	if text, isReady := getHealth(ctx, "http://"+adminAddr+"/readyz"); !isReady {
		return nil, errors.New(text)
	}
	metrics, err := getAdminPage(ctx, "http://"+adminAddr+"/metrics")
	if err != nil {
		return nil, err
	}
	for _, match := range voterMetric.FindAllStringSubmatch(metrics, -1) {
		voters = append(voters, match[1])
	}
	if len(voters) == 0 {
		return nil, errors.New("its metrics list no voters")
	}
	return voters, nil
}

// listReasons describes why each of the given pods is not ready.
func listReasons(down []podReport) string {
	text := "\nThese pods are not ready:\n\n"
	for _, p := range down {
		text += fmt.Sprintf("  %s: %v\n", p.name, p.err)
	}
	return text
}

// adviseShrinking returns the commands that take the given voters out of the cluster. The commands remove a
// node only after its pod has stopped, because removing a running node would fail its in-flight requests.
func adviseShrinking(voters []string) string {
	var demotions, removals string
	for _, id := range slices.Backward(voters) {
		demotions += "  pemba cluster demote " + id + "\n"
		removals += "  pemba cluster remove " + id + "\n"
	}
	return "\nTo shrink the cluster, run:\n\n" + demotions +
		"  # Rerun your helm command. Then delete the PVC of each pod that has stopped, and remove its node.\n" + removals
}

// adviseWithoutNodes says what to do if none of the pods is ready.
func (r *rollout) adviseWithoutNodes(change podChange, pods []podReport) string {
	advice := listReasons(pods) + `
If "pemba cluster status --wait" succeeds, a network policy or a service mesh is blocking this check.
Make sure that every voter in its output keeps its pod, and rerun your helm command with --no-hooks.
Otherwise, see "No leader" in the runbook.
`
	if change.shrinks {
		return advice + "Lower replicas only after the cluster is healthy again.\n"
	}
	return advice + r.adviseRepair(pods[:len(pods)-1])
}

// adviseRepair returns kubectl commands that replace the given unready pods before any healthy pod is
// restarted.
func (r *rollout) adviseRepair(down []podReport) string {
	var names []string
	for _, p := range down {
		names = append(names, "pod/"+p.name)
	}
	kubectl := "kubectl -n " + r.namespace
	patch := fmt.Sprintf("%s patch statefulset %s -p", kubectl, r.statefulSet)
	return fmt.Sprintf(`
Repair the pods and try again. If this change is the repair, give it to them first:

  %[1]s '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'
  # Rerun your helm command with --no-hooks, and without waiting for the pods.
  %[2]s delete %[3]s --ignore-not-found
  until %[2]s wait %[3]s --for=condition=Ready; do sleep 5; done
  %[1]s '{"spec":{"updateStrategy":{"type":"RollingUpdate"}}}'
`, patch, kubectl, strings.Join(names, " "))
}
