package guard

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
)

// record logs and counts a call that a limit has refused, and adds a call that the caller may not
// make to the audit trail. It ignores other errors. A denied Check is an answer, not an error.
func (c *call) record(ctx context.Context, e *authz.Error) {
	if e.Code() == apierr.CodeResourceExhausted || e.Reason == apierr.TooLong || e.Reason == apierr.TooMany || e == errArrivalTimeout {
		c.server.overLimit.add(c.callerName(), c.method.Name, e)
	}
	r := audit.Refusal{Call: audit.CallOf(ctx), Method: c.method.Name, Reason: string(e.Reason), Message: e.Message}
	switch tenant := c.caller.Rights.ForeignTenant(e); {
	case c.server.Refused == nil:
		return
	case tenant != "": // the caller is told that it does not exist
		r.Tenant = tenant
		r.Code = apierr.CodePermissionDenied.String()
		r.Reason = string(apierr.TenantOutOfScope)
		r.Message = "the caller may not use the tenant " + tenant
	case e.Code() == apierr.CodeUnauthenticated, e.Code() == apierr.CodePermissionDenied, authz.IsOverLimit(e):
		r.Code = e.Code().String()
	default:
		return
	}
	caller := c.auditCaller()
	r.Caller, r.Address = cmp.Or(r.Caller, caller.Name), caller.Address
	c.server.Refused(r)
}

// RecordItem records the error of one message of a stream that continues, like that of a call.
func RecordItem(ctx context.Context, err error) { callOf(ctx).record(ctx, DomainError(err)) }
