package authz

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// importKey is the key prefix for progress records. It is followed by the import's ID.
const importKey = "import/"

const (
	// importTTL is how long an import can be resumed after its last batch.
	importTTL = 7 * 24 * time.Hour
	// maxImports is the maximum number of unfinished imports in a tenant.
	maxImports = 1000
	// maxDeletedImports limits how many abandoned imports are cleaned up when a new import starts.
	maxDeletedImports = 100
)

// An importRecord is the stored progress of an import.
type importRecord struct {
	// sequence is the sequence number of the last durable batch.
	sequence uint64
	// nonce identifies the run that wrote the record.
	nonce [16]byte
	// time is when the batch was received, in Unix seconds according to the receiving node.
	time int64
}

// value encodes r as the sequence number, the nonce and the time. Both numbers are varints.
func (r importRecord) value() []byte {
	out := append(binary.AppendUvarint(nil, r.sequence), r.nonce[:]...)
	return binary.AppendVarint(out, r.time)
}

// parseImportRecord decodes the result of importRecord.value.
func parseImportRecord(value []byte) (r importRecord, err error) {
	sequence, n := binary.Uvarint(value)
	if n <= 0 || len(value) < n+len(r.nonce) {
		return r, fmt.Errorf("record of an import is %x", value)
	}
	r.sequence = sequence
	rest := value[n+copy(r.nonce[:], value[n:]):]
	r.time, n = binary.Varint(rest)
	if n != len(rest) || n <= 0 {
		return r, fmt.Errorf("record of an import is %x", value)
	}
	return r, nil
}

// record returns the encoded progress record for the given batch sequence number.
func (i *Import) record(sequence uint64) []byte {
	return importRecord{sequence: sequence, nonce: i.nonce, time: i.tenant.service.now() / int64(time.Second)}.value()
}

// recordCommand returns a command that sets the progress record to value, or deletes the record if
// value is nil.
func (i *Import) recordCommand(value []byte, pre ...store.Precondition) store.Command {
	return store.Command{
		Kind:          store.KindWrite,
		Tenant:        i.tenant.name.stored,
		Incarnation:   i.incarnation,
		Actor:         i.by.Name,
		Address:       i.by.Address,
		Reason:        i.by.Reason,
		Records:       []store.RecordUpdate{{Key: i.key, Value: value, Delete: value == nil}},
		Preconditions: pre,
		// Mark the command as a revocation, so that a full store accepts it. An import that only revokes
		// access, such as a list of bans, must still be able to record its progress.
		Revokes: true,
	}
}

// deleteAbandoned deletes the progress records of imports that have been idle for longer than importTTL. It
// returns an error if i is resumable and the tenant has too many unfinished imports.
//
// A record's age is measured against the log's time watermark, which is the same on every node. Preconditions
// protect imports that make progress in the meantime.
func (i *Import) deleteAbandoned(ctx context.Context, v store.View) error {
	cleanup := i.recordCommand(nil)
	cleanup.Records = nil
	unfinished := 0
	cutoff := i.tenant.log.Store().Watermark().Time/int64(time.Second) - int64(importTTL/time.Second)
	for key, value := range v.Records(importKey) {
		r, err := parseImportRecord(value)
		switch {
		case err == nil && r.time >= cutoff:
			unfinished++
			continue
		case len(cleanup.Records) == maxDeletedImports:
			continue
		}
		cleanup.Records = append(cleanup.Records, store.RecordUpdate{Key: key, Delete: true})
		cleanup.Preconditions = append(cleanup.Preconditions, store.Precondition{Kind: store.PreRecordEquals, Record: key, Value: value})
	}

	if unfinished >= maxImports && i.resumable {
		return &Error{
			Reason:  apierr.LimitExceeded,
			Detail:  apierr.LimitName("unfinished_imports"),
			Limit:   maxImports,
			Field:   "import_id",
			Message: fmt.Sprintf("this tenant has %d unfinished imports, which is the limit", unfinished),
			Fix:     fmt.Sprintf("finish some of them; an import is forgotten %d days after its last batch", int(importTTL.Hours()/24)),
		}
	}

	if len(cleanup.Records) > 0 {
		// Ignore errors. A later import will try again.
		_, _ = i.tenant.log.replicate(ctx, cleanup)
	}
	return nil
}
