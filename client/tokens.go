package client

import (
	"cmp"
	"sync"

	"github.com/pemba-authz/pemba/proto/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Consistency says how recent the data of a read must be. Create one with [Any], [AtLeast], [Exactly]
// or [Latest]. The zero value acts as Any. With Config.ReadYourWrites, it acts as AtLeast with the token
// of this Client's newest write.
//
// A view is the state of a tenant at one revision. Writes and reads return a consistency token, which is
// an opaque string that identifies their view.
type Consistency struct {
	mode  consistencyMode
	token string
}

type consistencyMode uint8

const (
	unset consistencyMode = iota
	anyView
	atLeast
	exactly
	latest
)

// Any reads the server's current view without waiting. It may miss recent writes.
func Any() Consistency { return Consistency{mode: anyView} }

// AtLeast reads a view that is at least as new as the view that the consistency token identifies.
func AtLeast(token string) Consistency { return Consistency{mode: atLeast, token: token} }

// Exactly reads the view that the consistency token identifies. The read fails if that view is older
// than the server's history retention.
func Exactly(token string) Consistency { return Consistency{mode: exactly, token: token} }

// Latest reads a view that includes all writes that were acknowledged before the request.
func Latest() Consistency { return Consistency{mode: latest} }

// Token returns the consistency token that was passed to AtLeast or Exactly. For every other
// Consistency it returns "".
func (c Consistency) Token() string { return c.token }

func (c Consistency) message() *pb.Consistency {
	switch c.mode {
	case atLeast:
		return &pb.Consistency{Level: &pb.Consistency_AtLeast{AtLeast: c.token}}
	case exactly:
		return &pb.Consistency{Level: &pb.Consistency_Exactly{Exactly: c.token}}
	case latest:
		return &pb.Consistency{Level: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestLevel{}}}
	}
	return nil
}

// Effective returns the tenant and the consistency that the Client would send for a read with
// these values. It replaces zero values according to Config.Tenant and Config.ReadYourWrites.
// The returned tenant is never empty, so it names the same tenant in a later request.
func (c *Client) Effective(tenant string, asked Consistency) (string, Consistency) {
	tenant = c.tenant(tenant)
	return cmp.Or(tenant, "default"), c.consistency(tenant, asked)
}

// consistency returns asked, or, if asked is unset and Config.ReadYourWrites applies, AtLeast with the
// token of the tenant's newest write.
func (c *Client) consistency(tenant string, asked Consistency) Consistency {
	if asked.mode == unset && c.config.ReadYourWrites {
		if token := c.tokens.newest(tenant); token != "" {
			return AtLeast(token)
		}
	}
	return asked
}

// tokens holds the consistency token of the newest write to each tenant.
type tokens struct {
	mu       sync.RWMutex
	byTenant map[string]writeToken // guarded by mu
}

// A writeToken is the consistency token of a write, with its parsed form.
type writeToken struct {
	text     string
	position consistencytoken.Position
	// isParsed is true if text could be parsed into position.
	isParsed bool
}

func (t *tokens) newest(tenant string) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byTenant[tenant].text
}

// record stores token as the tenant's newest write, unless a newer token is already known. That can
// happen because replies may arrive in a different order than the writes took effect.
func (t *tokens) record(tenant, token string) {
	position, err := consistencytoken.Parse(token)
	next := writeToken{text: token, position: position, isParsed: err == nil}
	t.mu.Lock()
	defer t.mu.Unlock()
	if known, ok := t.byTenant[tenant]; ok && !known.isBefore(next) {
		return
	}
	if t.byTenant == nil {
		t.byTenant = map[string]writeToken{}
	}
	t.byTenant[tenant] = next
}

// forget removes a token that the cluster no longer accepts.
func (t *tokens) forget(tenant, token string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byTenant[tenant].text == token {
		delete(t.byTenant, tenant)
	}
}

// isBefore reports whether next is newer than t. A token with an unknown format or of another
// cluster cannot be compared, so the one that arrived later counts as newer.
func (t writeToken) isBefore(next writeToken) bool {
	p, q := t.position, next.position
	if !t.isParsed || !next.isParsed || p.Cluster != q.Cluster {
		return true
	}
	return cmp.Or(cmp.Compare(p.Incarnation, q.Incarnation), cmp.Compare(p.Tenant, q.Tenant), cmp.Compare(p.Revision, q.Revision)) < 0
}
