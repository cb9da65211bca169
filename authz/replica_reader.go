package authz

import (
	"context"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// A Reader evaluates queries against a commitlog.Source exactly like a Service, but accepts no writes.
// In-process replicas use it. It is safe for concurrent use, except that calls of Refresh must not overlap.
type Reader struct {
	tenant *Tenant
	// rejected is the last schema record that Refresh failed to compile, and err is the compilation error.
	rejected []byte
	err      error
}

// NewReader returns a Reader for one tenant. The caller must close the checker once it has finished using the
// Reader.
func NewReader(source commitlog.Source, tenant string, checker *check.Checker, opts Options) *Reader {
	s := newService(source, checker, opts)
	tn := &Tenant{service: s, log: s.own, name: tenantName{stored: tenant, shown: tenant}, recording: recordNothing}
	if opts.DecisionLog != nil {
		tn.recording = recordSuccesses
	}
	return &Reader{tenant: tn}
}

// Refresh prepares the newest view and compiles its schema, so that queries do not have to. It fails if there
// is no usable schema, but does not check how stale the data is. Call it after each change, and also
// periodically, because the prepared view stays in memory until the next call.
func (r *Reader) Refresh(ctx context.Context) error {
	tn := r.tenant
	tn.service.newest.Store(nil)
	v, err := tn.log.Store().View(tn.name.stored, 0)
	if err != nil {
		return err
	}

	source, _, _ := v.Record(store.SchemaRecord)
	if source != nil && recordID(source) == recordID(r.rejected) {
		// This schema has already failed to compile. Do not try again after every change.
		return r.err
	}

	g, _, err := tn.graphOf(ctx, v)
	if err == nil {
		tn.service.newest.Store(&Evaluator{view: v, graph: g, Token: tn.log.token(v)})
	} else if ctx.Err() == nil {
		r.rejected, r.err = source, err
	}
	return err
}

// Token returns the consistency token of the view that a query with the consistency c would use.
func (r *Reader) Token(ctx context.Context, c Consistency) (string, error) {
	ev, err := r.tenant.Evaluator(ctx, ModelSelector{}, c)
	if err != nil {
		return "", err
	}
	return ev.Token, nil
}

// Check evaluates one check. See Tenant.Check.
func (r *Reader) Check(ctx context.Context, request CheckRequest) (CheckResult, error) {
	return r.tenant.Check(ctx, request)
}

// BatchCheck evaluates several checks at one view. See Tenant.BatchCheck.
func (r *Reader) BatchCheck(ctx context.Context, request BatchRequest) (BatchResult, error) {
	return r.tenant.BatchCheck(ctx, request)
}

// ListObjects lists the objects on which a subject has a permission. See Tenant.ListObjects. A Reader
// does not support cursors.
func (r *Reader) ListObjects(ctx context.Context, request ListObjectsRequest) (*List, error) {
	return r.tenant.ListObjects(ctx, request)
}

// RowFilter returns a predicate for the application's database. See Tenant.RowFilter.
func (r *Reader) RowFilter(ctx context.Context, request RowFilterRequest) (*RowFilter, error) {
	return r.tenant.RowFilter(ctx, request)
}

// ListSubjects lists the subjects that have a permission on an object. See Tenant.ListSubjects. A
// Reader does not support cursors.
func (r *Reader) ListSubjects(ctx context.Context, request ListSubjectsRequest) (*List, error) {
	return r.tenant.ListSubjects(ctx, request)
}
