package guard

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A tenant's auditors see only the audit records that name the tenant. However, a call that lacks a scope is
// rejected before its request is read, when the tenant is still unknown. The code in this file reads the
// rejected request just to learn the tenant.

// rejectedRequestWait is how long to wait for a rejected call's request message, which names the tenant for
// the audit record. The limit is needed because a client may open a stream and send nothing.
const rejectedRequestWait = time.Second

// describeMissingScope adds the call's tenant to the audit information in ctx if err is a missing-scope
// error. For other errors, it returns ctx unchanged.
func (c *call) describeMissingScope(ctx context.Context, err error) context.Context {
	rejection := DomainError(err)
	if rejection.Reason != apierr.MissingScope || c.server.Rejected == nil {
		return ctx
	}
	ctx = audit.WithCall(ctx)
	audit.Describe(ctx, audit.Call{Tenant: c.auditedTenant(c.namedTenant(rejection))})
	return ctx
}

// auditedTenant returns the tenant to record in the audit trail for a missing-scope error. This is normally
// the tenant that the request named. If that name is invalid or reserved, it is the caller's own tenant, or
// "" if the caller may use several.
func (c *call) auditedTenant(named string) string {
	own := onlyTenant(c.caller.Privileges)
	switch {
	case !store.ValidTenant(named):
		return own
	case tenantname.Name(named).IsReserved():
		// IAM relies on the audit records of its reserved tenant. Do not let callers create such records by
		// naming that tenant.
		return own
	case named == authz.DefaultTenant:
		// The request may simply have left the tenant field empty, so prefer the caller's own tenant.
		return cmp.Or(own, named)
	}
	return named
}

// namedTenant returns the tenant that a rejected request names, or "" if it cannot be determined. It may have
// to read the request message.
func (c *call) namedTenant(rejection *authz.Error) string {
	switch m := c.method; {
	case m.Tenant == "":
		return ""
	case m.Tenant == CallerTenant:
		return Tenant(c)
	case m.IsRoute:
		return c.http.request.PathValue(m.Tenant)
	}

	requestType, err := protoregistry.GlobalTypes.FindMessageByName(c.method.tenantPath[0].ContainingMessage().FullName())
	if err != nil {
		return ""
	}

	// Reading the request costs resources, so charge it to the caller's limits like any other request.
	if c.caller.Privileges.Admit() != nil || c.acquire() != nil {
		return ""
	}
	timer := time.AfterFunc(rejectedRequestWait, func() { c.abort(rejection) })
	defer timer.Stop()

	request := requestType.New().Interface()
	if c.protocol.hasTransport() {
		_, err = c.receive(request)
	} else {
		err = c.receiveDirect(request)
	}
	if err != nil {
		return ""
	}
	return c.method.tenantOf(request)
}
