package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/audit"
)

// forgetAudit simulates the worst effect of a power failure on a node's audit trail. It keeps only
// the records that existed when the newest snapshot became durable.
func (s *sim) forgetAudit(cfg Config) {
	metas, err := cfg.Disk.Snapshots.List()
	if err != nil {
		s.t.Fatal(err)
	}
	var kept uint64
	if len(metas) > 0 {
		kept = metas[0].Index
	}
	files, err := filepath.Glob(filepath.Join(cfg.AuditDir, "changes", "*.jsonl"))
	if err != nil || len(files) > 1 {
		s.t.Fatal(files, err)
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			s.t.Fatal(err)
		}
		n := 0
		for line := range bytes.Lines(text) {
			var r struct{ Revision, Until uint64 }
			if err := json.Unmarshal(line, &r); err != nil {
				s.t.Fatal(err)
			}
			if kept == 0 {
				break
			}
			// The line that proves the snapshot's revision complete was synced, too.
			n += len(line)
			if r.Until >= kept || r.Revision > kept {
				break
			}
		}
		if err := os.Truncate(name, int64(n)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// checkAudit compares the audit trails of all nodes with each other and with what the clients
// have done.
func (s *sim) checkAudit(until uint64) {
	var first, of string
	for _, id := range s.running() {
		n := s.l.nodes[id].Node
		var trail string
		var changes map[string]int
		eventually(s.t, id+" has the whole audit trail", func() bool {
			if n.store.Revision() < until { // otherwise, the trail could lack what is applied while it is read
				return false
			}
			synctest.Wait() // the trail gets a revision after the store
			trail, changes = s.auditOf(n, until)
			return changes["gaps"] == 0
		})
		if first == "" {
			first, of = trail, id
		} else if trail != first {
			s.t.Errorf("the audit trails of %s and %s differ: %s", of, id, cmp.Diff(strings.Split(first, "\n"), strings.Split(trail, "\n")))
		}
		s.clients.checkAudit(id, changes)
	}
}

// auditOf returns what a node has recorded up to a revision, and counts the changes of each tuple
// and the gaps.
func (s *sim) auditOf(n *Node, until uint64) (trail string, changes map[string]int) {
	changes = map[string]int{}
	var all bytes.Buffer
	for q := (audit.Query{}); ; {
		page, err := n.Audit(context.Background(), q)
		if err != nil {
			changes["gaps"]++ // it is being fetched
			return "", changes
		}
		for _, r := range page.Records {
			if r.Revision > until {
				return all.String(), changes
			}
			if r.Kind == audit.Gap {
				changes["gaps"]++
			}
			for _, t := range r.Written {
				changes["+"+t]++
			}
			for _, t := range r.Deleted {
				changes["-"+t]++
			}
			fmt.Fprintf(&all, "%+v\n", r)
		}
		q.From = page.Next
		if page.End {
			return all.String(), changes
		}
	}
}

// checkAudit compares a node's audit trail with all acknowledged writes.
func (c *simClients) checkAudit(id string, changes map[string]int) {
	for key, there := range c.exists {
		t := write(key).Updates[0].Tuple.String()
		if changes["+"+t] != 1 || changes["-"+t] != map[bool]int{true: 0, false: 1}[there] {
			c.t.Errorf("%s has recorded %s as written %d times and deleted %d times; there: %v", id, t, changes["+"+t], changes["-"+t], there)
		}
	}
}
