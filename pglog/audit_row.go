package pglog

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/store"
)

// minCompressed is the compression threshold for an audit row's lines, in bytes.
const minCompressed = 32 << 10

// An auditRow is a row of the table audit_records; audit.sql describes the fields.
type auditRow struct {
	tenant          string
	after, revision uint64
	id, time        int64
	// lines holds the records as JSON lines. It is empty if the entry produced no records. Storing such a row
	// only advances the tenant's audited revision.
	lines []byte
	// position orders the rows of all tenants. It is set only in rows that were read from the database.
	position int64
}

func (r *auditRow) isGap() bool { return r.id == 0 }

// gapsOf returns the key for a tenant's gaps in the audit_organizations table. A gap affects all of the
// tenant's organizations, so it is indexed under this special name instead of a real organization.
func gapsOf(tenant string) string { return "*" + tenant }

// organizations returns the sorted, space-separated names of the organizations that may read the row's
// records.
func (r *auditRow) organizations() string {
	if r.isGap() {
		return gapsOf(r.tenant)
	}
	var names []string
	for line := range bytes.Lines(r.lines) {
		for name := range audit.Organizations(line) {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

// bytes estimates the memory that r uses.
func (r *auditRow) bytes() int { return cap(r.lines) + 200 }

// newChangeRow returns an empty audit row for the log entry at the given position.
func newChangeRow(tenant string, at position) *auditRow {
	return &auditRow{tenant: tenant, after: at.revision - 1, revision: at.revision, id: at.id}
}

// apply applies e to s, and adds the resulting audit records to the row. It returns the same errors as
// entry.applyTo.
func (r *auditRow) apply(e *entry, s *store.Store) ([]store.Outcome, error) {
	return e.applyTo(func(revision uint64, commands []byte) []store.Outcome {
		return s.ApplyWithEffects(revision, commands, r.addEffect)
	})
}

// addEffect adds the audit record for one command, unless the command is internal bookkeeping of the log.
func (r *auditRow) addEffect(e *store.Effect) {
	switch {
	case e.Command.Actor == termActor:
		return
	case e.Command.Kind == store.KindIncarnation:
		// Each tenant is recovered separately, so add the tenant's name to the record.
		c := *e.Command
		c.Tenant = r.tenant
		e.Command = &c
	case e.Command.Kind == store.KindInit, r.tenant != store.SystemTenant && logOf(e.Command.Tenant) != r.tenant:
		return
	}
	r.lines = audit.AppendChange(r.lines, r.tenant, e)
	r.time = e.Time
}

// headChangeRow returns the audit row for an entry that created, renamed or deleted a tenant, or began a
// term. Such commands always succeed and change no tuples, so the tenant's data is not needed.
func headChangeRow(h *head, at position, commands []store.Command) *auditRow {
	r := newChangeRow(h.tenant, at)
	isFirst := slices.ContainsFunc(commands, func(c store.Command) bool { return c.Kind == store.KindInit })
	for i := range commands {
		c := &commands[i]
		// Skip the incarnation command in a tenant's first entry. It only repeats the current incarnation.
		if !isFirst || c.Kind != store.KindIncarnation {
			r.addEffect(&store.Effect{Revision: at.revision, Index: i, Incarnation: max(h.incarnation, 1), Time: c.Time, Command: c})
		}
	}
	return r
}

// isHeadChange reports whether the commands create, rename or delete a tenant, or begin a term.
func isHeadChange(commands []store.Command) bool {
	return slices.ContainsFunc(commands, func(c store.Command) bool {
		return c.Kind == store.KindInit || c.Kind == store.KindOpenTenant || c.Kind == store.KindDeleteTenant || c.Kind == store.KindIncarnation
	})
}

// auditedLog converts a client-supplied tenant name to the value stored in audit_records.tenant. It returns
// "" if the name is invalid.
func auditedLog(tenant string) string {
	if !store.ValidTenant(tenant) {
		return ""
	}
	return logOf(tenant)
}

// countBatch returns how many of the leading rows to store in one statement. Batches are kept small, because
// the statement locks the whole audit trail.
func countBatch(rows []*auditRow) int {
	n := 0
	for size := 0; n < min(len(rows), 500) && size < maxBatchBytes; n++ {
		size += rows[n].bytes()
	}
	return n
}

// storeAudit stores rows in one transaction. It is idempotent, and returns the same errors as
// database.commit.
func (n *Node) storeAudit(ctx context.Context, rows []*auditRow) error {
	var tenants, readers []string
	var afters, revisions, ids, times, sizes []int64
	var datas [][]byte
	for _, r := range rows {
		data := r.lines
		if len(data) >= minCompressed {
			data = slices.MinFunc([][]byte{data, audit.Compress(data)}, func(a, b []byte) int { return len(a) - len(b) })
		}
		if data == nil {
			// The driver would send nil as null.
			data = []byte{}
		}
		tenants = append(tenants, r.tenant)
		afters = append(afters, int64(r.after))
		revisions = append(revisions, int64(r.revision))
		ids = append(ids, r.id)
		times = append(times, r.time)
		sizes = append(sizes, int64(len(r.lines)))
		datas = append(datas, data)
		readers = append(readers, r.organizations())
	}
	_, err := n.db.commit(ctx, n.db.other, scanEach(nil, nil), `SELECT pemba_log.store_audit($1, $2, $3, $4, $5, $6, $7, $8)`,
		tenants, afters, revisions, ids, times, sizes, datas, readers)
	return err
}

// readAudit returns the first audit rows that match an SQL condition, in the given SQL order. It stops after
// 1,000 rows or maxBytes of data. Callers must keep reading until they get an empty result.
func (n *Node) readAudit(ctx context.Context, condition, order string, maxBytes int, args ...any) ([]auditRow, error) {
	var rows []auditRow
	var sizes []int
	var r auditRow
	var size int
	read := scanEach(func() {
		rows = append(rows, r)
		sizes = append(sizes, size)
	}, &r.position, &r.after, &r.revision, &r.id, &size, &r.lines)
	err := n.queryAsCaller(ctx, read, fmt.Sprintf(`
		SELECT position, after, revision, id, size, data FROM (
			SELECT *, sum(size) OVER (ORDER BY %[2]s ROWS UNBOUNDED PRECEDING) - size AS bytes_before
			FROM pemba_log.audit_records WHERE %[1]s ORDER BY %[2]s LIMIT 1000
		) AS r WHERE bytes_before < %[3]d ORDER BY %[2]s`, condition, order, maxBytes), args...)
	for i := 0; err == nil && i < len(rows); i++ {
		if len(rows[i].lines) < sizes[i] {
			rows[i].lines, err = audit.Decompress(rows[i].lines)
		}
	}
	return rows, err
}
