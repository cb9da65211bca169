package bulk

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// Now is a value of UndoConfig.To that selects all changes up to the latest view.
const Now = "now"

// UndoConfig selects the changes to revert.
type UndoConfig struct {
	// Tenant is the tenant whose changes are reverted. The default is the client's tenant.
	Tenant string

	// From is the consistency token after which the changes begin. It is required.
	From string

	// To is the consistency token at which the changes end, or [Now]. It is required. An empty value does not
	// default to Now, because a token left empty by mistake would then revert too much.
	To string

	// Filter selects the tuples. The zero value selects all of them.
	Filter tuple.Filter

	// Only selects one kind of change. The zero value selects all kinds.
	Only ChangeKind
}

// A ChangeKind describes what has happened to a tuple.
type ChangeKind uint8

const (
	// Deleted means that the tuple was deleted. An undo restores it.
	Deleted ChangeKind = iota + 1

	// Changed means that the tuple's caveat or expiry was replaced. An undo restores the old values.
	Changed

	// Added means that the tuple was created. An undo deletes it.
	Added
)

// A Change is the net change of one tuple between two consistency tokens.
type Change struct {
	// Before and After are the tuple at UndoConfig.From and at UndoConfig.To. Each is the zero Tuple if the
	// tuple did not exist at that point.
	Before, After tuple.Tuple

	// IsSuperseded is true if a later write has overridden this change, so that the undo must skip it. There
	// are two cases:
	//
	//   - The tuple changed again after UndoConfig.To.
	//   - The relation allows only one tuple per object, and the object now has a different tuple.
	IsSuperseded bool
}

// Kind returns what has happened to the tuple.
func (c Change) Kind() ChangeKind {
	switch {
	case c.After == tuple.Tuple{}:
		return Deleted
	case c.Before == tuple.Tuple{}:
		return Added
	}
	return Changed
}

// Reversal returns the update that reverts the change.
func (c Change) Reversal() Update {
	if c.Kind() == Added {
		return Update{Op: OpDelete, Tuple: c.After}
	}
	return Update{Op: OpTouch, Tuple: c.Before}
}

// An Undo holds the changes between two consistency tokens in memory, and can revert them. It is not safe for
// concurrent use.
//
// The changes include those that other clients have made between the two tokens, such as a ban that was added
// during an import. UndoConfig.Filter and UndoConfig.Only narrow the selection.
//
// A write that changes nothing leaves no trace. Suppose that a tuple is deleted by accident, and somebody
// later deletes it on purpose to revoke access. Undoing the accident then restores the tuple. So review the
// Changes before you revert them.
type Undo struct {
	client *client.Client
	config UndoConfig

	// changes are in the order in which their tuples first changed.
	changes       []*Change
	byKey         map[tuple.Key]*Change
	schemaChanged bool

	// token is the consistency token up to which all changes have been read.
	token string
}

// Checkpoint returns a consistency token for the tenant's current state. Call it before making a change, and
// pass the token as UndoConfig.From to revert that change later. The tenant must have a schema.
func Checkpoint(ctx context.Context, c *client.Client, tenant string) (token string, err error) {
	schema, err := c.ReadSchema(ctx, client.ReadSchemaRequest{Tenant: tenant, Consistency: client.Latest()})
	return schema.ConsistencyToken, err
}

// NewUndo reads the changes that config selects. It writes nothing. Changes that are older than the history
// retention come from the audit trail, and NewUndo fails if the audit trail is incomplete.
func NewUndo(ctx context.Context, c *client.Client, config UndoConfig) (*Undo, error) {
	if config.From == "" || config.To == "" {
		return nil, errors.New("an undo needs the consistency tokens before and after the change")
	}
	if config.Only > Added {
		return nil, fmt.Errorf("unknown kind of change %d", config.Only)
	}
	u := &Undo{client: c, config: config, byKey: map[tuple.Key]*Change{}, token: config.From}
	endToken := config.To
	if endToken == Now {
		endToken = ""
	}
	schemaChanged, err := u.readChanges(ctx, endToken, u.record)
	if err != nil {
		return nil, err
	}
	u.schemaChanged = schemaChanged
	u.changes = slices.DeleteFunc(u.changes, func(c *Change) bool {
		isOtherKind := config.Only != 0 && c.Kind() != config.Only
		return c.Before == c.After || isOtherKind
	})
	if err := u.markSuperseded(ctx); err != nil {
		return nil, err
	}
	return u, nil
}

// Changes yields the selected changes in the order in which their tuples first changed.
func (u *Undo) Changes() iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for _, c := range u.changes {
			if !yield(*c) {
				return
			}
		}
	}
}

// SchemaChanged reports whether the schema has changed between the two tokens. An undo does not
// revert changes of the schema.
func (u *Undo) SchemaChanged() bool { return u.schemaChanged }

// Plan returns the plan that reverts all changes that are not superseded. Write it with Plan.Write, which
// also skips the tuples that other clients change in the meantime. Result.Written can therefore be less than
// Plan.Len.
//
// If config.Tenant is set, it must equal UndoConfig.Tenant.
func (u *Undo) Plan(ctx context.Context, config Config) (*Plan, error) {
	if config.Tenant != "" && config.Tenant != u.config.Tenant {
		return nil, fmt.Errorf("the changes were not read from tenant %q", config.Tenant)
	}
	config.Tenant = u.config.Tenant
	config.AllowOlderModels = true
	config.AllowEpochExpiry = true
	// A Source must yield the same updates every time, but more changes may become superseded while the plan
	// is written. So iterate over a snapshot of the pending changes.
	pending := slices.DeleteFunc(slices.Clone(u.changes), func(c *Change) bool { return c.IsSuperseded })
	source := func(yield func(Update, error) bool) {
		for _, c := range pending {
			if !yield(c.Reversal(), nil) {
				return
			}
		}
	}
	p, err := NewPlan(ctx, u.client, source, config)
	if err != nil {
		return nil, err
	}
	p.undo = u
	return p, nil
}

// readChanges visits the changes from u.token up to endToken, or up to the latest view if endToken is
// empty. It advances u.token.
func (u *Undo) readChanges(ctx context.Context, endToken string, visit func(client.Difference)) (schemaChanged bool, err error) {
	request := client.ReadChangesRequest{Tenant: u.config.Tenant, StartToken: u.token, EndToken: endToken, Filter: u.config.Filter}
	for part, err := range u.client.ReadChanges(ctx, request) {
		if err != nil {
			return false, err
		}
		for _, d := range part.Differences {
			visit(d)
		}
		schemaChanged = schemaChanged || part.SchemaChanged
		u.token = part.ConsistencyToken
	}
	return schemaChanged, nil
}

// record merges d into the net change of its tuple. Expired tuples get no special treatment, because they may
// appear expired only because a clock is wrong.
func (u *Undo) record(d client.Difference) {
	c := u.byKey[d.Key()]
	if c == nil {
		c = &Change{Before: d.Before}
		u.byKey[d.Key()] = c
		u.changes = append(u.changes, c)
	}
	c.After = d.After
}

// markSuperseded sets IsSuperseded on each change whose tuple was modified again after u.token. It then calls
// markMoved.
func (u *Undo) markSuperseded(ctx context.Context) error {
	_, err := u.readChanges(ctx, "", func(d client.Difference) {
		if c := u.byKey[d.Key()]; c != nil {
			c.IsSuperseded = true
		}
	})
	if err != nil || len(u.changes) == 0 {
		return err
	}
	return u.markMoved(ctx)
}

// markMoved handles relations that allow only one tuple per object. A deleted tuple cannot be restored if
// another tuple has taken its place, so markMoved marks the deletion as superseded, unless the undo also
// removes the other tuple.
//
// It reads the current tuples from the server, because the undo's filter may have hidden the other tuple.
func (u *Undo) markMoved(ctx context.Context) error {
	schema, err := u.client.ReadSchema(ctx, client.ReadSchemaRequest{Tenant: u.config.Tenant, Consistency: client.Latest()})
	if err != nil {
		return err
	}

	toRestore := map[tuple.Key]*Change{}
	toDelete := map[tuple.Key]bool{}
	objects := map[tuple.Filter][]string{}
	for _, c := range u.changes {
		switch {
		case c.IsSuperseded || !slices.Contains(schema.Constraints.SingleRelations, kindOf(c.Reversal()).String()):
			// This change cannot violate a single-relation constraint.
		case c.Kind() == Added:
			toDelete[c.After.Key()] = true
		case c.Kind() == Deleted:
			toRestore[tupleSetKey(c.Before)] = c
			relation := tuple.Filter{Type: c.Before.Object.Type, Relation: c.Before.Relation}
			objects[relation] = append(objects[relation], c.Before.Object.ID)
		}
	}

	const maxReadIDs = 1000
	for relation, ids := range objects {
		for chunk := range slices.Chunk(ids, maxReadIDs) {
			request := client.ReadTuplesRequest{Tenant: u.config.Tenant, Filter: relation, IDs: chunk, Consistency: client.Latest()}
			for t, err := range u.client.ReadTuples(ctx, request) {
				if err != nil {
					return err
				}
				toRestore[tupleSetKey(t)].IsSuperseded = !toDelete[t.Key()]
			}
		}
	}
	return nil
}

// maxConflicts limits how often a batch of an undo is retried because other clients have changed its tuples.
const maxConflicts = 100

// writeUnlessSuperseded writes the updates in batch, except for those whose tuples have changed again.
//
// It uses optimistic concurrency control. The write has the precondition that its tuples are unchanged since
// the undo last read the changes. If the precondition fails, the undo reads the newer changes and retries
// without their tuples.
func (p *Plan) writeUnlessSuperseded(ctx context.Context, batch []Update, preconditions []client.Precondition, result *Result) error {
	u := p.undo
	for conflicts := 0; ; conflicts++ {
		batch = slices.DeleteFunc(batch, func(update Update) bool { return u.byKey[update.Tuple.Key()].IsSuperseded })
		if len(batch) == 0 {
			return nil
		}
		err := p.writeBatch(ctx, batch, append(slices.Clip(preconditions), client.UpdatesUnchangedSince(u.token)), result)
		if !isConflict(err) || conflicts == maxConflicts {
			return err
		}
		if err := u.markSuperseded(ctx); err != nil {
			return err
		}
	}
}

// isConflict reports whether a write was rejected because its tuples may have changed since the consistency
// token in its precondition.
func isConflict(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && (e.Reason == client.ReasonPreconditionFailed || e.Reason == client.ReasonConsistencyTokenExpired)
}
