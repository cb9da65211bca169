package bulk

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/client"
)

// Config configures a Plan. The zero value is a safe default.
type Config struct {
	// Tenant is the tenant to change. The default is the client's tenant.
	Tenant string

	// BatchSize is the maximum number of updates in one atomic write. The default and the maximum
	// is MaxBatchSize.
	BatchSize int

	// IgnoreBatchBytes allows a change of up to BatchSize updates to be sent as one write, even if it exceeds
	// MaxBatchBytes. The server's own limit of 2 MiB still applies (see client.ReasonRequestTooLarge).
	IgnoreBatchBytes bool

	// Schema, if set, replaces the schema of the tenant before the first update is written. The
	// updates are validated and ordered for this schema.
	Schema string

	// Constraints are written with Schema, as in client.WriteSchemaRequest.
	Constraints *client.Constraints

	// SchemaUnchangedSince is an optional consistency token that guards the write of Schema. If the tenant's
	// schema has changed since that token, nothing is written.
	SchemaUnchangedSince string

	// Preconditions must hold for each write that Plan.Write makes. They are not supported by Plan.Import,
	// and cannot be combined with Schema.
	Preconditions []client.Precondition

	// IfAllowed lists checks that must be allowed, as in client.WriteRequest. It has these restrictions:
	//
	//   - The change must fit in a single write, or planning fails with ErrAuthorizedNotAtomic.
	//   - The change must not be empty.
	//   - It cannot be used with Schema or with Plan.Import.
	IfAllowed []client.Check

	// SyncFence is the fencing token from a sync's registration or last write. Only syncs set it. Plan.Write
	// advances the token with each write. Plan.Import does not support it.
	SyncFence client.SyncFence

	// AllowUnsafe lets a plan be written even if it has Hazards. Subjects may then briefly gain unintended
	// access while the change is in progress.
	AllowUnsafe bool

	// AllowOlderModels has the same meaning as in client.WriteRequest. Undo.Plan always sets it.
	AllowOlderModels bool

	// AllowEpochExpiry has the same meaning as in client.WriteRequest. Undo.Plan always sets it.
	AllowEpochExpiry bool

	// Progress, if set, is called when a server reports durable updates. It runs in the goroutine
	// that called Write or Import.
	Progress func(Progress)
}

// isConditional reports whether the writes have preconditions or checks.
func (c Config) isConditional() bool { return c.Preconditions != nil || c.IfAllowed != nil }

// withDefaults validates c and sets its defaults.
func (c Config) withDefaults() (Config, error) {
	if c.BatchSize < 0 || c.BatchSize > MaxBatchSize {
		return c, fmt.Errorf("the batch size %d is not between 1 and %d", c.BatchSize, MaxBatchSize)
	}
	if (c.Preconditions != nil && len(c.Preconditions) == 0) || (c.IfAllowed != nil && len(c.IfAllowed) == 0) {
		return c, errors.New("an empty list in Preconditions or IfAllowed would guard nothing; leave it nil to write without a condition")
	}
	if c.Schema != "" && c.isConditional() {
		return c, errors.New("preconditions cannot guard the write of a schema; write the schema separately")
	}
	if c.Schema == "" && c.SchemaUnchangedSince != "" {
		return c, errors.New("the setting SchemaUnchangedSince guards only the write of a schema; set Schema too")
	}
	if c.Schema == "" && c.Constraints != nil {
		return c, errors.New("constraints are written only together with a schema; set Schema too")
	}
	c.BatchSize = cmp.Or(c.BatchSize, MaxBatchSize)
	if c.Progress == nil {
		c.Progress = func(Progress) {}
	}
	return c, nil
}

// A Result describes what a plan has written. After an error, it describes the writes that were acknowledged
// before the error.
type Result struct {
	// Written is the total number of durable updates. Resumed is how many of them were already written by an
	// earlier import with the same ID.
	Written, Resumed uint64

	// WriteResult holds the total counts of all writes, and a consistency token that covers all of them. The
	// token is empty if nothing was written.
	//
	// For an import, the counts omit resumed updates and any batch whose acknowledgment was lost.
	client.WriteResult

	// SyncFence is the fence of the last acknowledged write, or Config.SyncFence if there was none.
	SyncFence client.SyncFence

	// SchemaWarnings are the server's warnings about Config.Schema.
	SchemaWarnings []client.SchemaWarning
}

// Progress describes a plan that is being written.
type Progress struct {
	Result

	// Batch has the updates that Plan.Write has just written. Plan.Import leaves it empty.
	Batch []Update
}
