package client

import (
	"cmp"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/proto/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Consistency specifies how recent the data for a read must be. Create one with [Any], [AtLeast], [Exactly]
// or [Latest]. The zero value acts as Any. With Config.ReadYourWrites, it instead acts as AtLeast with the
// token of the Client's newest write.
//
// A view is the state of a tenant at one revision. Writes and reads return a consistency token, which is an
// opaque string that identifies their view.
type Consistency struct {
	mode  consistencyMode
	token string
	// skipsEdge sends the read to the cluster, even if there is an edge.
	skipsEdge bool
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
		return &pb.Consistency{Mode: &pb.Consistency_AtLeast{AtLeast: c.token}}
	case exactly:
		return &pb.Consistency{Mode: &pb.Consistency_Exactly{Exactly: c.token}}
	case latest:
		return &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
	}
	return nil
}

// Effective returns the tenant and the consistency that a read would actually use. It fills in zero values
// from Config.Tenant and Config.ReadYourWrites. The returned tenant is never empty.
func (in Internal) Effective(tenant string, requested Consistency) (string, Consistency) {
	c := in.client
	tenant = c.tenant(tenant)
	if requested.mode == unset && c.config.ReadYourWrites {
		switch token, isOnly := c.tokens.at(tenant, 0); {
		case isOnly:
			requested = AtLeast(token)
		case token != "":
			// The Client has written both before and after a failover or restore, so no single token covers
			// all its writes.
			requested = Latest()
		}
	}
	return cmp.Or(tenant, "default"), requested
}

// A readFunc performs a read at the given consistency, and returns the consistency token from the response.
type readFunc func(Consistency) (token string, err error)

// withWriteToken performs a read, applying Config.ReadYourWrites if the caller requested no particular
// consistency. In that case, the read uses the token of the Client's newest write to the tenant.
//
// The read function may be called several times. The caller must use only the result of the last call.
func (c *Client) withWriteToken(tenant string, requested Consistency, read readFunc) error {
	return c.withProbe(tenant, requested, read, read)
}

// withProbe is like withWriteToken, but takes a separate probe function for reads whose only purpose is to
// validate a token.
//
// A failover or a restore starts a new history of revisions, and may lose the last writes of the old history.
// Reading with the newest token would not reveal that loss. So withProbe first probes with each token from an
// older history. A token that the cluster rejects is removed, and only the read that removed it reports the
// lost writes.
func (c *Client) withProbe(tenant string, requested Consistency, probe, read readFunc) error {
	if requested.mode != unset || !c.config.ReadYourWrites {
		_, err := read(requested)
		return err
	}

	tenant = c.tenant(tenant)
	for unconfirmed := 0; ; requested = Latest() {
		token, isNewest := c.tokens.at(tenant, unconfirmed)
		var responseToken string
		var err error
		switch {
		case token == "":
			_, err = read(requested)
			return err
		case isNewest:
			_, err = read(AtLeast(token))
		default:
			// Skip the edge. If it has not noticed the failover yet, it would accept the token and hide the
			// lost writes.
			responseToken, err = probe(Consistency{mode: atLeast, token: token, skipsEdge: true})
		}

		switch ReasonOf(err) {
		case ReasonClusterRestored, ReasonClusterMismatch, ReasonConsistencyTokenInFuture:
			if c.tokens.remove(tenant, token) {
				lost := errorOf("", err)
				lost.Fix = "this client's recent writes may be lost: reapply them, especially those that revoke access"
				return lost
			}
		case ReasonTenantMismatch:
			// The tenant was deleted and recreated, so the token no longer applies.
			c.tokens.remove(tenant, token)
		default:
			if err != nil || isNewest {
				return err
			}
			if !c.tokens.confirm(tenant, token, responseToken) {
				unconfirmed++
			}
		}
	}
}

// tokens holds the consistency tokens of the newest writes to each tenant.
type tokens struct {
	mu sync.RWMutex
	// byTenant holds each tenant's newest write token. A failover, a restore or recreating the tenant starts
	// a new history of revisions. In that case there is one token per history, oldest first. Guarded by mu.
	byTenant map[string][]writeToken
}

// A writeToken is the consistency token of a write, with its parsed form.
type writeToken struct {
	text string
	// position is zero if text has an unknown format.
	position consistencytoken.Position
}

// positionOf parses a token. All tokens of unknown formats have the zero position.
func positionOf(token string) consistencytoken.Position {
	p, err := consistencytoken.Parse(token)
	if err != nil {
		return consistencytoken.Position{}
	}
	return p
}

// at returns the tenant's token at index i, or its last token if i is out of range. It returns "" if the
// tenant has no tokens.
func (t *tokens) at(tenant string, i int) (token string, isNewest bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	known := t.byTenant[tenant]
	if len(known) == 0 {
		return "", false
	}
	i = min(i, len(known)-1)
	return known[i].text, i == len(known)-1
}

// confirm removes a token once its write is known to have survived a failover, and reports whether it did. It
// is called after a server has accepted the token.
//
// The acceptance counts only if responseToken comes from a later history. A server that has not noticed the
// failover would also accept the token of a lost write.
func (t *tokens) confirm(tenant, token, responseToken string) bool {
	p, q := positionOf(token), positionOf(responseToken)
	if responseToken == "" || (p.Cluster == q.Cluster && p.Incarnation == q.Incarnation) {
		return false
	}
	t.remove(tenant, token)
	return true
}

// record stores the token of a write, unless a newer token from the same history is already stored.
// (Responses can arrive out of order.) If two tokens cannot be compared, the one recorded last wins.
func (t *tokens) record(tenant, token string) {
	if token == "" {
		return
	}
	p := positionOf(token)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byTenant == nil {
		t.byTenant = map[string][]writeToken{}
	}
	known := t.byTenant[tenant]
	for i, k := range known {
		q := k.position
		switch order := cmp.Or(cmp.Compare(p.Incarnation, q.Incarnation), cmp.Compare(p.Tenant, q.Tenant)); {
		case p.Cluster != q.Cluster || order > 0:
			continue
		case order < 0:
			t.byTenant[tenant] = slices.Insert(known, i, writeToken{token, p})
		case p.Revision >= q.Revision:
			known[i] = writeToken{token, p}
		}
		return
	}
	t.byTenant[tenant] = append(known, writeToken{token, p})
}

// remove removes a token, and reports whether it was there.
func (t *tokens) remove(tenant, token string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.byTenant[tenant]
	i := slices.IndexFunc(known, func(k writeToken) bool { return k.text == token })
	if i >= 0 {
		t.byTenant[tenant] = slices.Delete(known, i, i+1)
	}
	return i >= 0
}

// recordWrite remembers the token of a write for Config.ReadYourWrites.
func (c *Client) recordWrite(tenant, token string) {
	if c.config.ReadYourWrites {
		c.tokens.record(tenant, token)
	}
}
