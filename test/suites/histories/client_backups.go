//go:build linux

package histories

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
	"github.com/pemba-authz/pemba/tuple"
)

// backupContent records when a backup was taken and which tuples it contains.
type backupContent struct {
	operation
	tuples map[tuple.Key]content
}

// backUp takes a backup of a random node, restores it in memory and records the result. It repeats
// this until ctx ends.
func (c *client) backUp(ctx context.Context) {
	for wait.Sleep(ctx, 300*time.Millisecond) {
		n := c.anyNode()
		content := &backupContent{operation: operation{client: c.number, node: n.name(), call: c.history.now()}}
		data, err := c.receiveBackup(ctx, n, "")
		c.expect("backup", n, err)
		if err != nil {
			continue
		}
		content.ret = c.history.now()
		if err := content.restore(data); err != nil {
			c.history.violation("backup of %s cannot be restored: %v", n.name(), err)
			continue
		}
		c.history.addBackup(content)
	}
}

// receiveBackup returns an archive of a tenant, or of the whole cluster if tenant is empty.
func (c *client) receiveBackup(ctx context.Context, n *node, tenant string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*attemptTimeout)
	defer cancel()
	stream, err := pb.NewClusterServiceClient(c.cluster.conns[n.index]).Backup(ctx, &pb.BackupRequest{OnlyTenant: tenant})
	if err != nil {
		return nil, err
	}
	var data []byte
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return data, nil
		}
		if err != nil {
			return nil, err
		}
		data = append(data, reply.GetData()...)
	}
}

// restore loads a backup archive into a new store and checks the store against the archive's manifest. It
// saves the revision and the tuples in c.
func (c *backupContent) restore(data []byte) error {
	r, err := backup.NewReader(bytes.NewReader(data))
	if err != nil {
		return err
	}
	s := store.New(store.Options{})
	if err := s.Restore(r); err != nil {
		return err
	}
	if err := s.Verify(); err != nil {
		return err
	}
	v, err := s.View("default", 0)
	if err != nil {
		return err
	}
	c.rev = s.Revision()
	c.tuples = map[tuple.Key]content{}
	for t := range v.Tuples(tuple.Filter{}) {
		c.tuples[t.Key()] = contentOf(t)
	}
	if c.rev != r.Manifest.Revision || int64(len(c.tuples)) != r.Manifest.Tuples["default"] {
		return fmt.Errorf("it has %d tuples at revision %d, its manifest says %+v", len(c.tuples), c.rev, r.Manifest)
	}
	return nil
}

func (h *history) addBackup(content *backupContent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.backups = append(h.backups, content)
}

// wrongBackups returns a finding for each backup whose tuples differ from the result of replaying
// the log up to the backup's revision.
func (v *verifier) wrongBackups() []string {
	var out []string
	all := slices.Clone(v.history.backups)
	slices.SortFunc(all, func(a, b *backupContent) int { return cmp.Compare(a.rev, b.rev) })
	state := map[tuple.Key]content{}
	next := 0
	for _, a := range all {
		for ; next < len(v.log) && v.log[next].rev <= a.rev; next++ {
			maps.Copy(state, v.log[next].changes)
		}
		maps.DeleteFunc(state, func(_ tuple.Key, c content) bool { return !c.present })
		if !maps.Equal(state, a.tuples) {
			out = append(out, fmt.Sprintf("of %s at revision %d has %v, want %v", a.node, a.rev, a.tuples, state))
		}
	}
	return out
}
