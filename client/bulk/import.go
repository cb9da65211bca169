package bulk

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// ImportConfig configures Plan.Import. The zero value imports from the beginning.
type ImportConfig struct {
	// ID names the import, so that the cluster can store its progress. It has up to 128 letters, digits, "-",
	// "_", "." and ":". The default is derived from the tuples and their order, so a different input never
	// resumes the wrong import.
	//
	// Set ID explicitly if you may need to correct an unwritten tuple and then resume. A plan from
	// NewUnorderedPlan needs an ID to resume.
	ID string

	// Resume continues after the last durable batch of an unfinished import with the same ID. If
	// there is no such import, it has no effect.
	Resume bool

	// Restoring must be set if the tenant is being restored. See MigrationService.BeginRestore.
	Restoring bool
}

var errNotImportable = errors.New("an import can only touch tuples, without preconditions or a fence; use Plan.Write")

// Import is like Write, but is faster and resumable: it pipelines several batches, and the cluster stores the
// progress. All updates must have the operation OpTouch. If a tuple occurs twice, the later update wins.
//
// Import reads the Source in another goroutine, and waits for that goroutine before it returns. So if the
// Source blocks, Import returns an error only when the Source yields again or ends.
//
// After an error, the Result describes the batches that were acknowledged, and they stay written. If the
// server has rejected a batch, the error is a *BatchError. If more batches may have been written, it is a
// *client.Error with ReasonUnknownOutcome. To continue, create the same plan again and set
// ImportConfig.Resume.
func (p *Plan) Import(ctx context.Context, config ImportConfig) (Result, error) {
	onlyTouches := !p.hasOp(OpCreate) && !p.hasOp(OpDelete) && !p.hasOp(OpReplace)
	if p.undo != nil || p.config.isConditional() || p.config.SyncFence != (client.SyncFence{}) || !onlyTouches {
		return Result{}, errNotImportable
	}
	if err := p.requireSafe(); err != nil {
		return Result{}, err
	}

	id, err := p.importID(ctx, config)
	if err != nil {
		return Result{}, err
	}
	schema, err := p.writeSchema(ctx)
	hasOnlySchema := p.config.Schema != "" && p.total == 0 && !p.isUnordered
	if err != nil || hasOnlySchema {
		return schema, err
	}

	resultOf := func(r client.ImportResult) Result {
		r.ConsistencyToken = cmp.Or(r.ConsistencyToken, schema.ConsistencyToken)
		return Result{Written: r.Durable, Resumed: r.Resumed, WriteResult: r.WriteResult, SchemaWarnings: schema.SchemaWarnings}
	}
	var sent sentBatches
	imported, err := client.InternalOf(p.client).Import(ctx, client.ImportRequest{
		Tenant:           p.config.Tenant,
		ID:               id,
		Resume:           config.Resume,
		Restoring:        config.Restoring,
		AllowOlderModels: p.config.AllowOlderModels,
		AllowEpochExpiry: p.config.AllowEpochExpiry,
		Batches: func(ctx context.Context, skip uint64) iter.Seq2[[]tuple.Tuple, error] {
			return p.importBatches(ctx, skip, &sent)
		},
		Progress: func(r client.ImportResult) {
			sent.forget(r.Durable)
			p.config.Progress(Progress{Result: resultOf(r)})
		},
	})

	// The server writes batches in order, so the rejected batch is the oldest unacknowledged one.
	var rejection *client.Error
	isRejected := errors.As(err, &rejection) && rejection.Reason != client.ReasonUnknownOutcome && !client.IsTemporary(err)
	if batch := sent.oldest(); batch != nil && isRejected {
		err = &BatchError{Batch: batch, Err: err}
	}
	return resultOf(imported), err
}

// importBatches yields the plan's tuples in batches. The skip argument is the number of leading tuples to
// omit. Each batch is also added to the sent list.
func (p *Plan) importBatches(ctx context.Context, skip uint64, sent *sentBatches) iter.Seq2[[]tuple.Tuple, error] {
	return func(yield func([]tuple.Tuple, error) bool) {
		var read uint64
		remaining := p.ordered(ctx).filter(func(Update) bool {
			read++
			return read > skip
		})

		position := skip
		for batch, err := range remaining.batches(p.config.BatchSize, true, standsAlone) {
			if err == nil && slices.ContainsFunc(batch, func(u Update) bool { return u.Op != OpTouch }) {
				err = errNotImportable
			}
			if err != nil {
				yield(nil, err)
				return
			}

			tuples := make([]tuple.Tuple, len(batch))
			for i, u := range batch {
				tuples[i] = u.Tuple
			}
			position += uint64(len(batch))
			sent.add(batch, position)
			if !yield(tuples, nil) {
				return
			}
		}

		if read < skip {
			yield(nil, fmt.Errorf("the import has reached tuple %d, but this input has only %d; is it another file?", skip, read))
		}
	}
}

// importID returns the ID under which the cluster stores the progress of the import.
func (p *Plan) importID(ctx context.Context, config ImportConfig) (string, error) {
	switch {
	case config.ID != "":
		return withLayout(config.ID, p.layout()), nil
	case p.isUnordered && config.Resume:
		return "", errors.New("an unordered import needs an ID to resume")
	case p.isUnordered:
		return rand.Text(), nil
	}
	digest := sha256.New()
	var line []byte
	for u, err := range p.reread(ctx) {
		if err != nil {
			return "", err
		}
		line = append(u.Tuple.Append(line[:0]), '\n')
		digest.Write(line)
	}
	return withLayout(fmt.Sprintf("%.16x", digest.Sum(nil)), p.layout()), nil
}

// layout returns a string that identifies how the plan reorders the updates from its source. It is empty if
// the plan keeps their order.
func (p *Plan) layout() string {
	steps := p.usedSteps()
	var parts []string
	for kind, step := range p.steps {
		if step != steps[len(steps)-1] {
			parts = append(parts, fmt.Sprint(step, kind, p.counts[kind]))
		}
	}
	slices.Sort(parts)
	return strings.Join(parts, "\n")
}

// withLayout derives an import ID from id and from the result of Plan.layout.
//
// The cluster stores an import's progress as an offset into the ordered tuples. If the order changes, that
// offset would skip the wrong tuples. Including the layout in the ID makes such an import start over.
func withLayout(id, layout string) string {
	if layout == "" {
		return id
	}
	// An ID has at most 128 bytes.
	const maxPrefix = 100
	sum := sha256.Sum256([]byte(id + "\n" + layout))
	return fmt.Sprintf("%s.%x", id[:min(len(id), maxPrefix)], sum[:8])
}

// sentBatches holds an import's unacknowledged batches, so that an error can report which batch failed. It is
// safe for concurrent use.
type sentBatches struct {
	mu      sync.Mutex
	batches []sentBatch // guarded by mu
}

type sentBatch struct {
	updates []Update

	// end is the number of updates in the import up to and including this batch.
	end uint64
}

func (s *sentBatches) add(updates []Update, end uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = append(s.batches, sentBatch{updates, end})
}

// forget removes the batches that end at or before the given position.
func (s *sentBatches) forget(position uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = slices.DeleteFunc(s.batches, func(b sentBatch) bool { return b.end <= position })
}

// oldest returns the updates of the oldest batch, or nil if there is no batch.
func (s *sentBatches) oldest() []Update {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.batches) == 0 {
		return nil
	}
	return s.batches[0].updates
}
