package guard

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// record reports a failed call. Exceeded limits are logged and counted, and authorization failures are added
// to the audit trail. Other errors are ignored. A Check that returns "denied" has not failed.
func (c *call) record(ctx context.Context, e *authz.Error) {
	isLimit := e.Code() == apierr.CodeResourceExhausted || e.Reason == apierr.RequestTooLarge || e == errArrivalTimeout
	if isLimit {
		c.server.overLimit.add(c.callerName(), c.method.Name, e)
	}

	r := audit.Rejection{Call: audit.CallOf(ctx), Method: c.method.Name, Reason: string(e.Reason), Detail: e.Detail.Value, Message: e.Message}
	switch tenant := c.caller.Privileges.ForeignTenant(e); {
	case c.server.Rejected == nil:
		// The server has no audit trail.
		return
	case tenant != "":
		// The caller was told that the tenant does not exist, but the audit trail gets the true reason.
		r.Tenant = tenant
		r.Code = apierr.CodePermissionDenied.String()
		r.Reason = string(apierr.TenantOutOfScope)
		r.Message = "the caller may not use the tenant " + tenant
	case e.Reason == apierr.MissingScope:
		r.Code = e.Code().String()
		r.Tenant = cmp.Or(r.Tenant, c.auditedTenant(e.Tenant))
	case e.Code() == apierr.CodeUnauthenticated, e.Code() == apierr.CodePermissionDenied, e.Reason == apierr.RateLimitExceeded:
		r.Code = e.Code().String()
	default:
		return
	}

	caller := c.describeCaller()
	r.Caller = cmp.Or(r.Caller, caller.Name)
	r.Address = caller.Address
	r.CorrelationID = c.correlationID()
	c.server.Rejected(r)
}

// RecordItem reports that one request on a stream has failed while the stream continues. The error is treated
// like the error of a failed call: an exceeded limit is logged, and an authorization failure is added to the
// audit trail.
func RecordItem(ctx context.Context, err error) { callOf(ctx).record(ctx, DomainError(err)) }
