package pglog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// A headChange is a log entry that also updates the tenant's row in the heads table. It creates, renames or
// deletes the tenant, or begins a term.
type headChange struct {
	// head is the tenant's head before the change, with two exceptions. It gets a new identity if the tenant
	// has no row yet, and a new incarnation if the change begins a term.
	head     head
	commands []store.Command
	// name is the tenant's name after the change. It is empty for a deletion.
	name string
	// isFirst is true if the change creates the tenant, so that its commands are applied to an empty store.
	isFirst bool
	// storeRecord is the value of store.StoreRecord. It is used only if the name changes.
	storeRecord []byte
}

// changeTenant creates, opens or deletes a tenant. The outcome depends only on the tenant's head, so no data
// has to be loaded. Tenant listings reflect the change as soon as it is committed.
func (l *Log) changeTenant(ctx context.Context, c store.Command) (store.Outcome, error) {
	if err := l.prepare(ctx, &c); err != nil {
		return store.Outcome{}, commitlog.NotProposed(err)
	}
	if err := c.Validate(); err != nil {
		return store.Outcome{}, commitlog.NotProposed(fmt.Errorf("validate command: %w", err))
	}

	claim := admission.ClaimOf(&c, c.Append(nil))
	if err := l.ledger.Admit(&claim, admission.Disk{}); err != nil {
		return store.Outcome{}, commitlog.NotProposed(err)
	}

	tracked := l.node.stalls.Begin(logOf(c.Tenant))
	out, err := l.commitTenantChange(ctx, c)
	// A rejected command was never committed, so do not report it to the stall detector as a successful
	// write.
	tracked.End(cmp.Or(err, out.Err()))
	l.ledger.Settle(&claim, out)

	// The command may name another log's tenant. If it names this log's tenant, catch up even after a rejection.
	if err != nil || (out.Code != store.OK && logOf(c.Tenant) != l.tenant) {
		return out, err
	}

	// Bring this node's copies of the tenant up to date, so that later requests see the change.
	if logOf(c.Tenant) == l.tenant {
		if _, err := l.ReadIndex(ctx); err != nil {
			return store.Outcome{}, commitlog.UnknownOutcome(err)
		}
	}
	if loaded := l.node.find(logOf(c.Tenant)); loaded != nil && loaded != l {
		// On error, that log catches up later, like the logs on other nodes.
		_, _ = loaded.ReadIndex(ctx)
	}
	return out, nil
}

func (l *Log) commitTenantChange(ctx context.Context, c store.Command) (store.Outcome, error) {
	defer work.Suspend(ctx).Resume(ctx)
	for ctx.Err() == nil {
		h, err := l.node.awaitHead(ctx, logOf(c.Tenant))
		if err != nil {
			return store.Outcome{}, commitlog.NotProposed(err)
		}

		change, code := l.planChange(h, c)
		if code != store.OK {
			return store.Outcome{Code: code, Detail: c.Tenant}, nil
		}
		if err := l.addTerm(ctx, &change); err != nil {
			return store.Outcome{}, commitlog.NotProposed(err)
		}

		var revision uint64
		isSent := false
		err = l.node.withinShare(ctx, func(context.Context) (err error) {
			isSent = true
			revision, err = l.node.changeHead(&change)
			return err
		})
		switch {
		case errors.Is(err, errLocked), err == nil && revision == 0:
			// Another node is changing the head, or has changed it.
			wait.Sleep(ctx, retryDelay)
		case !isSent, errors.Is(err, errNotCommitted):
			return store.Outcome{}, commitlog.NotProposed(err)
		case err != nil:
			return store.Outcome{}, commitlog.UnknownOutcome(err)
		default:
			return store.Outcome{Revision: revision}, nil
		}
	}
	return store.Outcome{}, commitlog.NotProposed(context.Cause(ctx))
}

// awaitHead reads a tenant's current head from the database. It returns early if ctx ends.
func (n *Node) awaitHead(ctx context.Context, tenant string) (head, error) {
	var h head
	done := make(chan error, 1)
	n.start(func() {
		var err error
		h, _, err = n.readHead(head{tenant: tenant})
		done <- err
	})
	select {
	case err := <-done:
		return h, err
	case <-ctx.Done():
		return head{}, context.Cause(ctx)
	case <-n.running.Done():
		return head{}, commitlog.ErrClosed
	}
}

// planChange computes the change that a command makes to a head. If store.Apply would reject the command, it returns that code
// instead.
//
// planChange has one extra rule: a tenant cannot exist while it is also being restored, because both would
// share a head.
func (l *Log) planChange(current head, command store.Command) (headChange, store.Code) {
	change := headChange{head: current, commands: []store.Command{command}}
	if command.Kind == store.KindCreateTenant {
		if current.exists() {
			return change, store.CodeTenantExists
		}
		if current.version == 0 {
			// Read never fails.
			_, _ = rand.Read(change.head.identity[:])
		}

		change.name = command.Tenant
		change.isFirst = true
		change.commands = change.head.initCommands(command.FeatureLevel)
		if command.Tenant != store.SystemTenant {
			change.commands = append(change.commands, command)
		}

		for _, r := range command.Records {
			if r.Key == store.StoreRecord {
				change.storeRecord = r.Value
			}
		}
		return change, store.OK
	}

	oldName := command.Tenant
	if command.Kind == store.KindOpenTenant {
		oldName = tenantname.Name(command.Tenant).Restoring()
		change.name = command.Tenant
		// A restore writes this record after it creates the tenant, so read it from the restored data.
		if v, err := l.store.View(oldName, 0); err == nil {
			change.storeRecord, _, _ = v.Record(store.StoreRecord)
		}
	}

	switch {
	case current.name != oldName:
		return change, store.CodeTenantUnknown
	case command.Incarnation != 0 && command.Incarnation != current.tenantIncarnation:
		return change, store.CodeTenantIncarnation
	case command.VerifiedAt != 0 && command.VerifiedAt != current.revision:
		// The head does not show which data later entries changed, so assume that any write breaks the
		// precondition. This is stricter than store.Apply.
		return change, store.CodePrecondition
	}
	return change, store.OK
}

// changeHead commits c and returns the revision of its entry. It returns 0 if the head has changed since c
// was planned. It returns the same errors as database.commit.
func (n *Node) changeHead(c *headChange) (revision uint64, err error) {
	e := newEntry(encode(c.commands))
	_, err = n.db.commit(n.running, n.db.other, scanEach(nil, &revision), `SELECT pemba_log.change_head($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)`,
		c.head.tenant, c.head.identity[:], c.head.version, c.head.id, newID(), c.name, c.isFirst, c.storeRecord, c.head.incarnation, e.id, e.data, minSnapshotLog)
	if err == nil && revision > 0 {
		n.trail.add(headChangeRow(&c.head, position{revision: revision, id: e.id}, c.commands))
	}
	return revision, err
}

// List returns one page of tenants, sorted by name. The page starts after the given name, and reflects every
// change that was acknowledged before the call. List loads no tenants. Any error wraps
// commitlog.ErrNoDatabase or is context.Cause(ctx).
func (n *Node) List(ctx context.Context, after string, limit int) ([]commitlog.Tenant, error) {
	// A page token may contain invalid UTF-8 or NUL bytes, which PostgreSQL rejects.
	after, _, _ = strings.Cut(strings.ToValidUTF8(after, "\x7f"), "\x00")
	return n.describe(ctx, `name > $1 ORDER BY name LIMIT $2`, after, limit)
}

// Describe is like List, but returns the tenants with the given names, in no particular order. It omits
// tenants that do not exist.
func (n *Node) Describe(ctx context.Context, names []string) ([]commitlog.Tenant, error) {
	var valid []string
	for _, name := range names {
		if store.ValidTenant(name) {
			valid = append(valid, name)
		}
	}
	if len(valid) == 0 {
		return nil, nil
	}
	return n.describe(ctx, `name = ANY ($1)`, valid)
}

func (n *Node) describe(ctx context.Context, condition string, args ...any) ([]commitlog.Tenant, error) {
	var tenants []commitlog.Tenant
	t := commitlog.Tenant{HasTerms: true}
	var bytes []byte
	read := scanEach(func() {
		var id identity
		copy(id[:], bytes)
		t.Cluster = store.ClusterDigest(id.clusterID())
		tenants = append(tenants, t)
	}, &t.Name, &t.Incarnation, &bytes, &t.ClusterIncarnation, &t.StoreRecord, &t.Size)
	// Read and commit in the same transaction. An earlier commit would not prove that this connection leads
	// to the current primary.
	err := n.commitAsCaller(ctx, read, `SELECT name, tenant_incarnation, identity, incarnation, store_record, size FROM pemba_log.logs WHERE `+condition, args...)
	return tenants, err
}
