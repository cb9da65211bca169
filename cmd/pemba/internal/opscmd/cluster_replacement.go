package opscmd

import (
	"errors"
	"fmt"
	"os/user"
	"path/filepath"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

// memberSteps is a template for the instructions on replacing a cluster member. They tell the user to move
// the data directory's contents, because the directory itself may be a mount point and must keep its owner. A
// Kubernetes pod has no shell for moving files, so it gets a new volume instead.
const memberSteps = `To replace node {id}:
1. Run "pemba cluster status". It must show a leader, and a healthy majority of the voters.
   If most voters are lost, or this is the only one, do not continue. Run
   "pemba cluster recover" on another node, or restore a backup.
2. Remove this node. All edges and replicas then reload their tenants.
     pemba cluster remove {id}
3. Move its data aside, and start it again.{join}
   With systemd, run as root:
     systemctl stop pemba
     mkdir -m 700 {aside} && mv {dir}/* {aside}
     systemctl start pemba
   With the Helm chart, keep the old volume and let the pod get a new one. In its namespace, run:
     volume=$(kubectl get pvc data-{id} -o 'jsonpath={.spec.volumeName}')
     kubectl patch pv $volume -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'
     kubectl delete pvc/data-{id} pod/{id}
4. Before you restart another node, wait until "pemba cluster status --wait" succeeds and lists {id}.
The section "Replace a node" of the runbook says more.`

// joinWarning is inserted into memberSteps if the node was started without --join.
const joinWarning = `
   First add --join with the client addresses of the other nodes, or it creates a new, empty cluster.`

// singleNodeSteps is a template for the instructions on replacing a standalone node (one without
// --raft-addr).
const singleNodeSteps = `To replace node {id}:
No other node has its data, so move the data aside and restore a backup. With systemd, run as root:
     systemctl stop pemba
     mkdir -m 700 {aside} && mv {dir}/* {aside}
     runuser -u {user} -- pemba restore ARCHIVE --data-dir {dir} --node-id {id}
     systemctl start pemba
The user {user} must be able to read ARCHIVE. Afterward, revoke again what was revoked since the backup.
The section "Replace a node" of the runbook says more.`

// withReplacementSteps adds instructions for replacing the node to a cluster.ErrNeedsReplacement error. The
// instructions are based on the node's configuration c. Other errors, including nil, are returned unchanged.
func withReplacementSteps(err error, c *server.Config) error {
	if !errors.Is(err, cluster.ErrNeedsReplacement) {
		return err
	}
	dir := c.DataDir
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	owner := "pemba"
	if current, err := user.Current(); err == nil {
		owner = current.Username
	}
	steps := memberSteps
	join := ""
	switch {
	case c.Cluster.RaftAddr == "":
		steps = singleNodeSteps
	case len(c.Cluster.Join) == 0:
		join = joinWarning
	}
	aside := fmt.Sprintf("%s.old-%s", dir, time.Now().UTC().Format("20060102-150405"))
	values := strings.NewReplacer("{id}", cli.ShellWord(c.NodeID), "{dir}", cli.ShellWord(dir), "{aside}", cli.ShellWord(aside),
		"{user}", cli.ShellWord(owner), "{join}", join)
	return &cli.HintError{Err: err, Hint: values.Replace(steps)}
}
