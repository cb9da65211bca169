package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// quota describes a configurable limit. It limits either an organization's memory, or the number of resources
// of one kind in a cloud or organization.
type quota struct {
	// id is the quota's ID in the API, of the form SERVICE.RESOURCES.count or .size.
	id string
	// kind is the kind of the resources that are counted. It is empty for memoryQuota.
	kind string
	// scope is the level at which the limit is set: CloudKind or OrganizationKind.
	scope string
}

var quotas = []quota{
	{"iam.serviceAccounts.count", ServiceAccountKind, CloudKind},
	{"iam.apiKeys.count", APIKeyKind, CloudKind},
	{"iam.authorizedKeys.count", KeyKind, CloudKind},
	{"iam.accessKeys.count", AccessKeyKind, CloudKind},
	{"iam.oidcWLIFederations.count", WorkloadFederationKind, CloudKind},
	{"iam.saFederatedCredentials.count", FederatedCredentialKind, CloudKind},
	{"resource-manager.folders.count", FolderKind, CloudKind},
	{"resource-manager.clouds.count", CloudKind, OrganizationKind},
	memoryQuota,
}

// memoryQuota limits the bytes that the store holds for an organization. See change.commit.
var memoryQuota = quota{id: "resource-manager.memory.size", scope: OrganizationKind}

// maxQuotaLimit is the highest limit that can be set for a quota on the number of resources. maxMemoryLimit
// is the highest limit for memoryQuota, in bytes.
const (
	maxQuotaLimit  = 1_000_000_000
	maxMemoryLimit = 1 << 50
)

func (q *quota) service() string { return serviceOf(q.id) }

// usageKey returns the record key for the quota's usage in the cloud or organization with the given ID.
func (q *quota) usageKey(scope string) string {
	if q.kind == CloudKind {
		return cloudsKey(scope)
	}
	return "quota-usage/" + q.id + "/" + scope
}

// limitKey returns the record key for the quota's limit in the cloud or organization with the given ID. The
// record exists only if a limit has been set.
func (q *quota) limitKey(scope string) string { return "quota-limit/" + q.id + "/" + scope }

// quotaOf returns the quota with the given ID. It fails unless the quota applies to the kind of
// the given resource.
func quotaOf(resource Resource, id string) (*quota, error) {
	i := slices.IndexFunc(quotas, func(q quota) bool { return q.id == id })
	if i < 0 {
		return nil, invalid("quota_id", id, "unknown quota", "use an ID from \"pemba iam quota list\"")
	}
	if err := checkID("resource.id", resource.ID); err != nil {
		return nil, err
	}
	if q := &quotas[i]; q.scope == resource.Kind {
		return q, nil
	}
	return nil, invalid("resource.type", resource.Kind, fmt.Sprintf("the quota %s belongs to another kind of resource", id), "use a "+quotas[i].scope)
}

// Quota is the limit and the usage of a quota.
type Quota struct {
	ID string
	// Limit is nil if there is no limit.
	Limit *int64
	Usage int64
}

// Quota returns a quota of a cloud or an organization.
func (s *Service) Quota(ctx context.Context, call *Call, resource Resource, id string) (*Quota, error) {
	q, err := quotaOf(resource, id)
	if err != nil {
		return nil, err
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	if err := caller.authorizeGetQuotas(ctx, v, q.service(), resource); err != nil {
		return nil, err
	}
	return s.quotaAt(v, q, resource), nil
}

// Quotas lists the quotas of one service in a cloud or an organization.
func (s *Service) Quotas(ctx context.Context, call *Call, resource Resource, service string, p Page) ([]*Quota, string, error) {
	if err := checkID("resource.id", resource.ID); err != nil {
		return nil, "", err
	}
	services, err := quotaServices(resource.Kind)
	if err != nil {
		return nil, "", atField("resource", err)
	}
	if !slices.Contains(services, service) {
		return nil, "", invalid("service", service, fmt.Sprintf("a %s has no quotas of this service", resource.Kind), "use "+strings.Join(services, " or "))
	}
	l, err := s.list(ctx, call, p, "quotas "+service+" "+resource.String())
	if err != nil {
		return nil, "", err
	}
	if err := l.caller.authorizeGetQuotas(ctx, l.current, service, resource); err != nil {
		return nil, "", err
	}
	var all []*Quota
	for _, q := range quotas {
		if q.scope == resource.Kind && q.service() == service {
			all = append(all, s.quotaAt(l.view, &q, resource))
		}
	}
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// QuotaServices lists the services that have quotas for a kind of resource.
func (s *Service) QuotaServices(ctx context.Context, call *Call, kind string, p Page) ([]string, string, error) {
	services, err := quotaServices(kind)
	if err != nil {
		return nil, "", err
	}
	l, err := s.list(ctx, call, p, "quota services "+kind)
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(services))
	return services[from:to], next, nil
}

func quotaServices(kind string) ([]string, error) {
	var services []string
	for _, q := range quotas {
		if q.scope == kind && !slices.Contains(services, q.service()) {
			services = append(services, q.service())
		}
	}
	if services == nil {
		return nil, invalid("type", kind, "resources of this kind have no quotas", "use "+CloudKind+" or "+OrganizationKind)
	}
	return services, nil
}

// authorizeGetQuotas returns an error unless the resource exists and the caller may read its quotas. The
// caller needs either SERVICE.quotas.get or quota-manager.quotaLimits.get.
func (p *Principal) authorizeGetQuotas(ctx context.Context, v *authz.ReservedView, service string, resource Resource) error {
	if !resourceExists(v, resource) {
		return notFound(resource)
	}
	if ok, err := p.allows(ctx, v, service+".quotas.get", resource); err != nil || ok {
		return err
	}
	return p.requirePermission(ctx, v, "quota-manager.quotaLimits.get", resource)
}

// quotaAt returns the usage and limit of a quota in a cloud or an organization. Memory usage is always this
// node's current value, regardless of the view.
func (s *Service) quotaAt(v *authz.ReservedView, q *quota, scope Resource) *Quota {
	out := &Quota{ID: q.id}
	if *q == memoryQuota {
		out.Usage = s.tenant.OrganizationSize(scope.ID)
	} else {
		out.Usage, _ = numberAt(v, q.usageKey(scope.ID))
	}
	if limit, found := s.limitOf(v, q, scope); found {
		out.Limit = &limit
	}
	return out
}

// limitOf returns a quota's limit in a cloud or organization, and reports whether there is a limit. The
// memory quota falls back to the server's default. That default does not apply to the first organization,
// which belongs to the operators.
func (s *Service) limitOf(v *authz.ReservedView, q *quota, scope Resource) (int64, bool) {
	limit, found := numberAt(v, q.limitKey(scope.ID))
	if found || *q != memoryQuota || s.tenant.DefaultQuota() == 0 {
		return limit, found
	}
	// An error here means that the first organization is still being created.
	first, err := firstOrganization(v)
	return s.tenant.DefaultQuota(), err == nil && first != scope
}

// numberAt reads the decimal number in a usage or limit record, and reports whether there is one.
func numberAt(v *authz.ReservedView, key string) (int64, bool) {
	text, ok := v.Record(key)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseInt(string(text), 10, 64)
	return n, err == nil
}

// SetQuotaLimit sets the limit of a quota, or removes it if limit is nil. Existing resources are
// kept even if they exceed the new limit. The caller must be an operator.
func (s *Service) SetQuotaLimit(ctx context.Context, call *Call, resource Resource, id string, limit *int64) (*Operation, error) {
	q, err := quotaOf(resource, id)
	if err != nil {
		return nil, err
	}
	if err := q.checkLimit(limit); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "SetQuotaLimit", "Set quota limit", func(c *change) error {
		if err := c.requireOperator(); err != nil {
			return err
		}
		if _, err := c.requireActive(resource); err != nil {
			return err
		}
		if limit == nil {
			c.drop(q.limitKey(resource.ID))
		} else {
			c.putBytes(q.limitKey(resource.ID), strconv.AppendInt(nil, *limit, 10))
		}
		c.op.Resource = resource
		// Bypass the memory limits, because operators must be able to set a quota when the store or the
		// organization is full.
		c.write.IsMaintenance = true
		return nil
	})
}

// dropLimits deletes the quota limits of a cloud or organization that is being deleted.
func (c *change) dropLimits(r Resource) {
	for _, q := range quotas {
		if _, found := c.view.Record(q.limitKey(r.ID)); found && q.scope == r.Kind {
			c.drop(q.limitKey(r.ID))
		}
	}
}

// count updates quota usage when a tuple is added (delta is 1) or removed (delta is -1). Only parent tuples
// are counted. The store applies the delta and checks the limit at commit, so concurrent changes do not
// conflict.
func (c *change) count(t tuple.Tuple, delta int64) {
	if t.Relation != parentRelation {
		return
	}
	q, scope := c.quotaFor(t)
	if q == nil {
		return
	}
	if delta < 0 {
		// Without this, two concurrent deletions would both decrement the usage.
		c.requireTuple(t.Key())
	}
	key := q.usageKey(scope)
	i := slices.IndexFunc(c.write.Counts, func(n authz.Count) bool { return n.Record == key })
	if i < 0 {
		i = len(c.write.Counts)
		c.write.Counts = append(c.write.Counts, authz.Count{Record: key, Limit: q.limitKey(scope)})
	}
	c.write.Counts[i].Add += delta
}

// quotaFor returns the quota that a resource counts against, given the resource's parent tuple. It also
// returns the ID of the cloud or organization that holds the quota. The quota is nil if the resource is not
// counted.
func (c *change) quotaFor(t tuple.Tuple) (*quota, string) {
	kind := resourceOf(t.Object.ID).Kind
	i := slices.IndexFunc(quotas, func(q quota) bool { return q.kind == kind && q != memoryQuota })
	if i < 0 {
		return nil, ""
	}
	ancestor := resourceOf(t.Subject.ID)
	for range maxLevels {
		if ancestor.Kind == quotas[i].scope {
			return &quotas[i], ancestor.ID
		}
		next, ok := c.parentOf(ancestor)
		if !ok {
			break
		}
		ancestor = next
	}
	return nil, ""
}

// parentOf is like the package-level function of the same name, but also sees resources that this change
// creates.
func (c *change) parentOf(r Resource) (Resource, bool) {
	if parent, ok := parentOf(c.view, r); ok {
		return parent, true
	}
	for _, u := range c.write.Updates {
		if u.Tuple.Relation == parentRelation && u.Tuple.Object == r.object() {
			return resourceOf(u.Tuple.Subject.ID), true
		}
	}
	return Resource{}, false
}

// LimitError describes the quota or fixed limit that a change would exceed. It is the cause of an
// *Error with the code ResourceExhausted. Retrying the call does not help.
type LimitError struct {
	Name     string // ID of the quota or name of the fixed limit, SERVICE.RESOURCES.count
	Limit    int64
	Usage    int64
	Required int64 // the lowest limit that would allow the change
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("%s: limit %d, usage %d, required %d", e.Name, e.Limit, e.Usage, e.Required)
}

// overLimit converts a commit error caused by a quota into an error that names the quota. It
// returns other errors unchanged.
func (c *change) overLimit(err error) error {
	var e *authz.OverLimit
	if !errors.As(err, &e) {
		return err
	}
	n := c.write.Counts[e.Index]
	// Parse the quota ID and scope out of the record key. See limitKey.
	id, scope, _ := strings.Cut(strings.TrimPrefix(n.Limit, "quota-limit/"), "/")
	q := quotas[slices.IndexFunc(quotas, func(q quota) bool { return q.id == id })]
	resource := Resource{q.scope, scope}
	return &Error{
		Reason:   apierr.QuotaExceeded,
		Detail:   apierr.LimitName(id),
		Limit:    e.Limit,
		Value:    id,
		Message:  fmt.Sprintf("%s has reached its quota %s: %d of %d are in use", resource, id, e.Current, e.Limit),
		Fix:      "delete something, or ask an operator for a higher limit",
		Metadata: map[string]string{"resource": resource.String()},
		Err:      &LimitError{Name: id, Limit: e.Limit, Usage: e.Current, Required: e.Current + n.Add},
	}
}

// checkLimit returns an error if limit is out of range.
func (q *quota) checkLimit(limit *int64) error {
	highest := int64(maxQuotaLimit)
	fix := "use 0 to 1,000,000,000, or none"
	if *q == memoryQuota {
		highest = maxMemoryLimit
		fix = "use a number of bytes up to 1 PiB, or none"
	}
	if limit != nil && (*limit < 0 || *limit > highest) {
		return invalid("limit", strconv.FormatInt(*limit, 10), "invalid limit", fix)
	}
	return nil
}

// CheckQuota validates a quota setting. It returns an error if the quota does not apply to the given kind of
// resource, or if the limit is out of range.
func CheckQuota(kind, id string, limit *int64) error {
	// quotaOf checks only the resource's kind, so any ID will do.
	q, err := quotaOf(Resource{kind, "any"}, id)
	if err != nil {
		return err
	}
	return q.checkLimit(limit)
}
