package pglog

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/jackc/pgx/v5"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/store"
)

// An entry is a row in the "entries" table.
type entry struct {
	position
	// data is an encoded store.Entry, followed by a checksum.
	data []byte
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum returns the CRC-32C of an entry's commands. It includes the entry's ID, so that it also detects
// data that belongs to a different entry.
func checksum(id int64, commands []byte) uint32 {
	return crc32.Update(uint32(id), castagnoli, commands)
}

func encode(commands []store.Command) []byte { return (&store.Entry{Commands: commands}).Append(nil) }

// newEntry wraps an encoded store.Entry in an entry with a new random ID. It may modify its argument. The
// database assigns the revision later.
func newEntry(commands []byte) entry {
	id := newID()
	return entry{position: position{id: id}, data: binary.LittleEndian.AppendUint32(commands, checksum(id, commands))}
}

// commands verifies the checksum and returns the encoded store.Entry. Any error wraps commitlog.ErrCorrupt.
func (e *entry) commands() ([]byte, error) {
	end := len(e.data) - crc32.Size
	if end < 0 || binary.LittleEndian.Uint32(e.data[end:]) != checksum(e.id, e.data[:end]) {
		return nil, fmt.Errorf("%w: entry %d has a wrong checksum", commitlog.ErrCorrupt, e.revision)
	}
	return e.data[:end], nil
}

// applyTo applies e with the given function, such as Store.Apply. Any error wraps commitlog.ErrCorrupt, and
// means that the store must no longer be used.
func (e *entry) applyTo(apply func(revision uint64, commands []byte) []store.Outcome) (outcomes []store.Outcome, err error) {
	commands, err := e.commands()
	if err != nil {
		return nil, err
	}
	defer func() {
		// Apply panics if it cannot decode the entry. Recover, so that only this tenant fails.
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%w: %v", commitlog.ErrCorrupt, cause)
		}
	}()
	return apply(e.revision, commands), nil
}

const (
	// readSenders is how many read batches may be in flight at once.
	readSenders = 2
	// maxSharedBytes is the size limit for sharing a statement with other tenants. Larger reads and appends
	// get their own statement.
	maxSharedBytes = 64 << 10
	// maxBatchBytes limits the bytes of a batch. Each request counts as at least minRequestBytes.
	maxBatchBytes   = 1 << 20
	minRequestBytes = 4 << 10
)

// A readRequest asks for a tenant's entries after a given revision, up to a confirmed head.
type readRequest struct {
	head  *head
	after uint64
	// entries receives the result. It begins with the last entry that the caller already has, without its
	// data, unless that entry has been trimmed. It may end before the head. It is empty if the database does
	// not have the head's entry.
	entries []entry
}

// readEntries fetches the entries that follow the given revision, up to h; see readRequest. The last argument
// estimates their total size.
func (n *Node) readEntries(h *head, after uint64, bytes int64) ([]entry, error) {
	r := &readRequest{head: h, after: after}
	var err error
	if bytes <= maxSharedBytes {
		err = n.reads.do(r, max(int(bytes), minRequestBytes))
	} else {
		err = n.sendReads(n.running, n.db.other, []*readRequest{r})
	}
	return r.entries, err
}

func (n *Node) sendReads(ctx context.Context, pool *pgconnect.Lane, requests []*readRequest) error {
	var tenants []string
	var afters, revisions, ids []int64
	for _, r := range requests {
		tenants = append(tenants, r.head.tenant)
		afters = append(afters, int64(r.after))
		revisions = append(revisions, int64(r.head.revision))
		ids = append(ids, r.head.id)
	}
	read := func(rows pgx.Rows) error {
		var item int
		var e entry
		return scanEach(func() {
			r := requests[item-1]
			r.entries = append(r.entries, e)
		}, &item, &e.revision, &e.id, &e.data)(rows)
	}
	return n.db.query(ctx, pool, read, `SELECT * FROM pemba_log.read_entries($1, $2, $3, $4)`, tenants, afters, revisions, ids)
}
