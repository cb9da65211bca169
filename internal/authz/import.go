package authz

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// importWindow is the maximum number of batches in flight.
const importWindow = 4

// maxImportID is the maximum length of an import ID, in bytes.
const maxImportID = 128

// ImportRequest starts an import.
type ImportRequest struct {
	Tenant string
	ID     string // "" = cannot be resumed
	Resume bool   // continue after the last durable batch of the import with this ID

	// Restoring says that Tenant is being restored; see BeginRestore.
	Restoring bool
}

// Import writes batches of tuples in order. One goroutine calls Add and then Close,
// another calls Next.
//
// An import with an ID stores its progress in a record. Each batch updates the
// record, on the condition that it has the value of the previous batch. So batches
// take effect in order and only once, and a second import with the same ID makes the
// first one fail. An import without an ID has a record, too, under a random name. See
// importrecord.go.
type Import struct {
	service     *Service
	by          Caller
	tenant      string
	incarnation uint64
	key         string   // of the record
	resumable   bool     // the caller has given an ID
	nonce       [16]byte // distinguishes runs with the same ID

	added    uint64            // sequence number of the last added batch
	last     []byte            // the record's value after that batch
	inFlight chan *importBatch // in order; closed by Close
	mu       sync.Mutex        // held while batches are submitted
	waiting  []*importBatch    // guarded by mu; submitted but not settled, oldest first

	durable       uint64
	durableRecord []byte // the record's value after the last durable batch
	token         string
	counts        WriteCounts // of this run's durable batches
}

type importBatch struct {
	sequence      uint64
	value, before []byte // the record's values after this batch and after the previous one
	updates       []Update
	command       store.Command
	pending       member.Pending
}

// Import starts or resumes an import. Progress returns the position.
func (s *Service) Import(ctx context.Context, by Caller, r ImportRequest) (*Import, error) {
	name, err := s.tenantName(ctx, r.Tenant)
	if err != nil {
		return nil, err
	}
	if r.Restoring && !strings.HasPrefix(name, hiddenPrefix) {
		s = s.restoring(name)
		name = s.own
	}
	v, err := s.view(ctx, name, Consistency{Mode: Latest})
	if err != nil {
		return nil, err
	}
	if _, _, err := s.graphOf(ctx, v); err != nil {
		return nil, err
	}
	i := &Import{service: s, by: by, tenant: name, incarnation: v.Incarnation(), inFlight: make(chan *importBatch, importWindow)}
	if i.resumable = r.ID != ""; !i.resumable {
		if r.Resume {
			return nil, &Error{Reason: apierr.MissingField, Field: "import_id", Message: "import_id is missing", Fix: "set it to the ID of the import to resume"}
		}
		r.ID = rand.Text()
	}
	if !validImportID(r.ID) {
		return nil, &Error{Reason: apierr.InvalidField, Field: "import_id", Value: r.ID,
			Message: "invalid import ID", Fix: fmt.Sprintf("use 1 to %d letters, digits, '-', '_', '.' and ':'", maxImportID)}
	}
	i.key = importKey + r.ID
	if _, err := rand.Read(i.nonce[:]); err != nil {
		return nil, internal(err)
	}
	if value, _, ok := v.Record(i.key); !ok {
		if err := i.deleteAbandoned(ctx, v); err != nil {
			return nil, err
		}
	} else if r.Resume {
		was, err := parseImportRecord(value)
		if err != nil {
			return nil, internal(err)
		}
		i.durable, i.token = was.sequence, s.token(v)
	}
	i.added = i.durable
	return i, i.takeOver(ctx)
}

func validImportID(id string) bool {
	return len(id) <= maxImportID && strings.Trim(id, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:") == ""
}

// takeOver writes this run's nonce to the record, which stops earlier runs. Batches
// that an earlier run has written in the meantime are written again, which has no
// effect.
func (i *Import) takeOver(ctx context.Context) error {
	i.durableRecord = i.record(i.durable)
	i.last = i.durableRecord
	_, err := i.service.propose(ctx, i.recordCommand(i.durableRecord))
	return err
}

// Progress returns the sequence number of the last durable batch and the token of a
// view that includes it; 0 and "" = none. Call it from the goroutine that calls
// Next.
func (i *Import) Progress() (sequence uint64, token string) { return i.durable, i.token }

// Counts returns what the durable batches of this run did. Call it from the goroutine that calls Next.
func (i *Import) Counts() WriteCounts { return i.counts }

// Add submits a batch. It blocks while importWindow batches are in flight. An error
// refers to this batch only.
func (i *Import) Add(ctx context.Context, sequence uint64, tuples []tuple.Tuple) error {
	if sequence <= i.added {
		return &Error{Reason: apierr.InvalidField, Field: "batch.sequence", Value: fmt.Sprint(sequence),
			Message: fmt.Sprintf("sequence %d is not greater than %d, that of the previous batch", sequence, i.added), Fix: "use for example the number of tuples or lines so far"}
	}
	if err := RightsOf(ctx).await(ctx); err != nil {
		return contextError(err)
	}
	b := &importBatch{sequence: sequence, value: i.record(sequence), before: i.last, updates: make([]Update, len(tuples))}
	for k, t := range tuples {
		b.updates[k] = Update{Op: Touch, Tuple: t}
	}
	if err := i.enqueue(ctx, b); err != nil {
		return err
	}
	i.added, i.last = sequence, b.value
	select {
	case i.inFlight <- b:
		return nil
	case <-ctx.Done():
		return contextError(context.Cause(ctx))
	}
}

func (i *Import) enqueue(ctx context.Context, b *importBatch) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.submit(ctx, b); err != nil {
		return err
	}
	i.waiting = append(i.waiting, b)
	return nil
}

// Close marks the end of the import's batches.
func (i *Import) Close() { close(i.inFlight) }

// submit validates b against this node's schema and proposes it.
func (i *Import) submit(ctx context.Context, b *importBatch) error {
	seen := i.service.node.Store().Revision()
	c, err := i.service.writeCommand(ctx, i.tenant, i.by, WriteRequest{Updates: b.updates})
	if err != nil {
		var retry bool
		if retry, err = i.service.mayRevalidate(ctx, seen, err); retry {
			c, err = i.service.writeCommand(ctx, i.tenant, i.by, WriteRequest{Updates: b.updates})
		}
	}
	if err != nil {
		return inBatch(err)
	}
	if c.Incarnation != i.incarnation {
		return unknownTenant(i.tenant)
	}
	own := i.recordCommand(b.value, store.Precondition{Kind: store.PreRecordEquals, Record: i.key, Value: b.before})
	c.Records, c.Preconditions = own.Records, own.Preconditions
	b.command = c
	if b.pending, err = i.service.node.Submit(ctx, c); err != nil {
		return inBatch(proposeError(err))
	}
	return nil
}

// inBatch converts an error about an update in a write to one about a tuple in the
// batch.
func inBatch(err error) error {
	e, ok := err.(*Error)
	if !ok {
		return err
	}
	moved := *e
	if rest, ok := strings.CutPrefix(e.Field, "updates"); ok {
		at, subfield, _ := strings.Cut(rest, ".tuple")
		moved.Field = "batch.tuples" + at + subfield
	}
	return &moved
}

// Next waits until the oldest batch is durable. It returns false after Close when no
// batch is left. After an error the import has ended; batches after Progress may or
// may not have been written.
func (i *Import) Next(ctx context.Context) (bool, error) {
	var b *importBatch
	select {
	case next, ok := <-i.inFlight:
		if !ok {
			return false, nil
		}
		b = next
	case <-ctx.Done():
		return false, contextError(context.Cause(ctx))
	}
	rev, err := i.awaitOutcome(ctx, b)
	if err != nil {
		return false, err
	}
	i.mu.Lock()
	i.waiting = i.waiting[1:]
	i.mu.Unlock()
	i.durable, i.durableRecord, i.token = b.sequence, b.value, i.service.tokenAt(i.incarnation, rev)
	return true, nil
}

func (i *Import) awaitOutcome(ctx context.Context, b *importBatch) (rev uint64, err error) {
	for range maxRevalidations {
		out, err := b.pending.Wait(ctx)
		switch {
		case err != nil:
			return 0, inBatch(proposeError(err))
		case out.Code == store.OK:
			i.counts.Add(out.Counts())
			return out.Revision, nil
		case out.Code == store.CodePrecondition:
			return 0, &Error{Reason: apierr.ImportConflict, Field: "import_id", Value: strings.TrimPrefix(i.key, importKey),
				Message: "another import with this ID has started", Fix: "wait until it is finished, or resume again"}
		case out.Code != store.CodeSchemaChanged:
			return 0, inBatch(outcomeError(out, &b.command))
		}
		if err := i.service.node.Wait(ctx, out.Revision); err != nil {
			return 0, nodeError(err)
		}
		if err := i.resubmit(ctx); err != nil {
			return 0, err
		}
	}
	return 0, schemaBusy()
}

// resubmit waits until all batches in flight are settled and then submits them again in
// order. That is safe: batches after a failed one have also failed.
func (i *Import) resubmit(ctx context.Context) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, b := range i.waiting {
		if _, err := b.pending.Wait(ctx); err != nil {
			return inBatch(proposeError(err))
		}
	}
	for _, b := range i.waiting {
		if err := i.submit(ctx, b); err != nil {
			return err
		}
	}
	return nil
}

// Finish deletes the progress record of an import whose batches are all durable.
func (i *Import) Finish(ctx context.Context) error {
	out, err := i.service.replicate(ctx, i.recordCommand(nil, store.Precondition{Kind: store.PreRecordEquals, Record: i.key, Value: i.durableRecord}))
	if err != nil {
		return proposeError(err)
	}
	if out.Code != store.OK && out.Code != store.CodePrecondition {
		return outcomeError(out, &store.Command{Tenant: i.tenant})
	}
	return nil
}

// Abandon deletes the progress record of a failed import that cannot be resumed. That also stops its
// batches in flight. If it fails, a later import deletes the record.
func (i *Import) Abandon(ctx context.Context) {
	if i.resumable {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, _ = i.service.replicate(ctx, i.recordCommand(nil))
}
