package pglog

import (
	"context"
	"encoding/hex"
	"math"
	"math/rand/v2"

	"github.com/pemba-authz/pemba/store"
)

// A position identifies a log entry by revision and random ID. Two logs that contain the same position have
// the same history up to that entry.
type position struct {
	revision uint64
	id       int64
}

// newID returns a random ID, which is never 0.
func newID() int64 { return 1 + rand.Int64N(math.MaxInt64) }

// An identity is a random value that is assigned to a tenant's log when the log is created. The first half is
// the log's cluster ID, and the second half is its secret.
type identity [32]byte

func (id identity) clusterID() string { return hex.EncodeToString(id[:16]) }

// A head describes the current end of a tenant's log. It combines the tenant's row in the "heads" table with
// the position of its newest entry; schema.sql describes the fields. If the tenant has no row, only the
// tenant field is set.
type head struct {
	tenant   string
	identity identity
	position
	logBytes int64

	version int64
	// name is empty if the tenant does not exist.
	name              string
	firstRevision     uint64
	tenantIncarnation uint64
	incarnation       uint64
	// hasEnded is true if the log's term has ended, so that the next entry must begin a new term. Changes to
	// hasEnded do not increment the head's version.
	hasEnded bool
	// isRecovering is true if the log must not be read until a new term begins. safeRevision is valid only
	// while isRecovering is true.
	isRecovering bool
	safeRevision uint64

	size int64
}

func (h *head) exists() bool { return h.name != "" }

// initCommands returns the commands that initialize an empty store with the cluster ID, secret and
// incarnation of h. level is the feature level of the commands.
func (h *head) initCommands(level int) []store.Command {
	commands := []store.Command{{Kind: store.KindInit, Tenant: store.SystemTenant, ClusterID: h.identity.clusterID(), ClusterSecret: h.identity[16:]}}
	if h.incarnation > 1 {
		commands = append(commands, store.Command{Kind: store.KindIncarnation, NewIncarnation: h.incarnation})
	}
	for i := range commands {
		commands[i].FeatureLevel = level
	}
	return commands
}

// maxRoundHeads limits the heads that one round reads.
const maxRoundHeads = 1000

// A roundRequest asks for the current heads of some tenants. It is served by a round, which is one
// transaction that reads the heads for all waiting requests.
type roundRequest struct {
	// heads holds the heads as the caller last saw them. The round replaces those that have changed.
	heads []head
	// began is set to the monotonic time just before the round. The returned heads include every entry that
	// was acknowledged by then.
	began int64
}

// readHead returns the current head of a tenant, given its last known head. It also returns the monotonic
// time just before the transaction that read the head.
func (n *Node) readHead(known head) (head, int64, error) {
	r := &roundRequest{heads: []head{known}}
	err := n.rounds.do(r, 1)
	return r.heads[0], r.began, err
}

// sendRound reads the heads for all requests in one transaction, and commits it.
//
// The commit proves that the heads are current, like Raft's read index. A primary that has been replaced can
// still serve reads, but it cannot commit, because that requires the synchronous standby.
func (n *Node) sendRound(ctx context.Context, requests []*roundRequest) error {
	var tenants []string
	var revisions, entryIDs, versions []int64
	for _, r := range requests {
		for i := range r.heads {
			tenants = append(tenants, r.heads[i].tenant)
			revisions = append(revisions, int64(r.heads[i].revision))
			entryIDs = append(entryIDs, r.heads[i].id)
			versions = append(versions, r.heads[i].version)
		}
	}

	changed := map[string]head{}
	var row head
	var id []byte
	var safeRevision int64
	read := scanEach(func() {
		row.identity = identity{}
		copy(row.identity[:], id)
		row.isRecovering = safeRevision >= 0
		row.safeRevision = uint64(max(safeRevision, 0))
		changed[row.tenant] = row
	}, &row.tenant, &id, &row.revision, &row.id, &row.logBytes, &row.version, &row.name,
		&row.firstRevision, &row.tenantIncarnation, &row.incarnation, &row.hasEnded, &safeRevision, &row.size)

	began, err := n.db.commit(ctx, n.db.shared, read, `SELECT * FROM pemba_log.changed_heads($1, $2, $3, $4)`, tenants, revisions, entryIDs, versions)
	if err != nil {
		return err
	}
	n.counters.rounds.Add(1)

	for _, r := range requests {
		r.began = began
		for i := range r.heads {
			if h, isChanged := changed[r.heads[i].tenant]; isChanged {
				r.heads[i] = h
			}
		}
	}
	return nil
}
