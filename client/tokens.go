package client

import (
	"cmp"
	"sync"

	"github.com/pemba-authz/pemba/internal/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Consistency says which view of the data a request reads. The zero value is Any or, with
// Config.ReadYourWrites, at least this Client's newest write.
type Consistency struct {
	level level
	token string
}

type level uint8

const (
	unset level = iota
	anyView
	atLeast
	exactly
	latest
)

// Any reads the server's current view without waiting. It may miss recent writes.
func Any() Consistency { return Consistency{level: anyView} }

// AtLeast reads a view that is at least as new as the one of the consistency token.
func AtLeast(token string) Consistency { return Consistency{atLeast, token} }

// Exactly reads the view of the consistency token.
func Exactly(token string) Consistency { return Consistency{exactly, token} }

// Latest reads a view that includes all writes that were acknowledged before the request.
func Latest() Consistency { return Consistency{level: latest} }

// Token returns the consistency token that was passed to AtLeast or Exactly. For every other
// Consistency it returns "".
func (c Consistency) Token() string { return c.token }

func (c Consistency) message() *pb.Consistency {
	switch c.level {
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
// The tenant "default" is returned as "".
func (c *Client) Effective(tenant string, asked Consistency) (string, Consistency) {
	tenant = c.tenant(tenant)
	return tenant, c.consistency(tenant, asked)
}

// consistency returns the consistency of a read.
func (c *Client) consistency(tenant string, asked Consistency) Consistency {
	if asked.level == unset && c.config.ReadYourWrites {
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

type writeToken struct {
	text   string
	at     consistencytoken.Position
	parsed bool // at is set
}

func (t *tokens) newest(tenant string) string {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byTenant[tenant].text
}

// record stores token unless a newer one is known: replies may arrive in another order than
// the writes took effect.
func (t *tokens) record(tenant, token string) {
	at, err := consistencytoken.Parse(token)
	next := writeToken{token, at, err == nil}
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
	p, q := t.at, next.at
	if !t.parsed || !next.parsed || p.Cluster != q.Cluster {
		return true
	}
	return cmp.Or(cmp.Compare(p.Incarnation, q.Incarnation), cmp.Compare(p.Tenant, q.Tenant), cmp.Compare(p.Revision, q.Revision)) < 0
}
