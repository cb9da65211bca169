package guard

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
)

// refusedCodes are the codes of refused calls, with their names in the audit trail. A denied
// Check is an answer and has none of them.
var refusedCodes = map[codes.Code]string{
	codes.Unauthenticated: "UNAUTHENTICATED", codes.PermissionDenied: "PERMISSION_DENIED",
	codes.ResourceExhausted: "RESOURCE_EXHAUSTED", // only above a limit of the caller
}

// answer writes the error of a call in the front door's format, and records it in the audit
// trail if the call was refused.
func (g guard) answer(ctx context.Context, c Client, s Service, method string, err error) error {
	written := s.Status(method, err)
	if t, ok := ctx.Value(translationKey{}).(*translation); ok { // for Retry-After
		if e := (*authz.Error)(nil); errors.As(err, &e) {
			t.retry = e.Retry
		}
	}
	g.record(ctx, c, method, status.Code(written), err)
	return written
}

// record records a refused call, and ignores others. It is the only place that does.
func (g guard) record(ctx context.Context, c Client, method string, code codes.Code, err error) {
	if refusedCodes[code] == "" && code != codes.NotFound || g.refused == nil {
		return
	}
	var e *authz.Error
	if !errors.As(err, &e) || e == nil {
		e = &authz.Error{}
	}
	if code == codes.ResourceExhausted && !authz.IsOverLimit(e) {
		return
	}
	call := audit.CallOf(ctx)
	if tenant := c.Rights.ForeignTenant(e); tenant != "" { // the caller is told that it does not exist
		call.Tenant, code = tenant, codes.PermissionDenied
		e = &authz.Error{Reason: "TENANT_OUT_OF_SCOPE", Message: "the caller may not use the tenant " + tenant}
	} else if code == codes.NotFound {
		return
	}
	caller := Caller(ctx)
	r := audit.Refusal{Call: call, Address: caller.Address, Method: method, Code: refusedCodes[code], Reason: e.Reason, Message: e.Message}
	r.Caller = cmp.Or(r.Caller, c.Name, caller.Name)
	g.refused(r)
}

type itemRecorderKey struct{}

// withItemRecorder returns the context of a stream, in which RecordItem works.
func (g guard) withItemRecorder(ctx context.Context, c Client, method string) context.Context {
	return context.WithValue(ctx, itemRecorderKey{}, func(code codes.Code, err error) { g.record(ctx, c, method, code, err) })
}

// RecordItem records the error of one message in the audit trail, if the message was refused and its
// stream continues.
func RecordItem(ctx context.Context, code codes.Code, err error) {
	if record, ok := ctx.Value(itemRecorderKey{}).(func(codes.Code, error)); ok {
		record(code, err)
	}
}
