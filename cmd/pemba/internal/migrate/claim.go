package migrate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/client"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

// A source ID begins with one of these prefixes, which identifies the kind of server.
const (
	openFGAPrefix = "openfga-"
	spiceDBPrefix = "spicedb-"
)

func sourceID(prefix, addr string) string {
	return fmt.Sprintf("%s%.16x", prefix, sha256.Sum256([]byte(addr)))
}

// isSameSource reports whether two source IDs are interchangeable when resuming a copy. All OpenFGA servers
// are interchangeable, which lets a server's address change between runs. This is safe because the tenant is
// named after its OpenFGA store ID, which is globally unique.
func isSameSource(a, b string) bool {
	return a == b || (strings.HasPrefix(a, openFGAPrefix) && strings.HasPrefix(b, openFGAPrefix))
}

// A claim is a fencing token that a migration stores in a tenant as its run ID. The cluster rejects migration
// writes that carry any other claim. A claim has the form PROCESS.SEQUENCE:VERIFIED.
//
//   - PROCESS is migration.id.
//   - SEQUENCE increases with each reconciliation, so that a delayed write cannot take effect after a
//     comparison.
//   - VERIFIED is an OpenFGA store ID, or empty. A final comparison has confirmed that all stores up to
//     this ID were copied. IDs sort by creation time, so a new store cannot fall into that range. If pemba
//     later lacks a store in the range, somebody must have deleted the copy.
type claim string

func (c claim) isOf(process string) bool { return strings.HasPrefix(string(c), process+".") }

func (c claim) verifiedThrough() string {
	_, store, _ := strings.Cut(string(c), ":")
	return store
}

// renewClaim sets m.claim to a new claim. It does not write the claim to the cluster.
func (m *tenantMigration) renewClaim(verifiedThrough string) {
	m.sequence++
	m.claim = claim(fmt.Sprintf("%s.%d:%s", m.migration.id, m.sequence, verifiedThrough))
}

// A tenantState describes the current state of a migration's target tenant.
type tenantState struct {
	// exists is true if the tenant exists, even if it is empty or still being restored.
	exists bool

	// The claim and token fields hold the tenant's stored claim and a consistency token. They are set only if
	// the initial copy is complete and this migration may update it.
	claim claim
	token string
}

// inspect reads the state of the target tenant. It returns a *ConflictError if the migration must not write
// to the tenant. It may be called concurrently with other methods of m.
func (m *tenantMigration) inspect(ctx context.Context) (tenantState, error) {
	g := m.migration
	hasClaimed := m.hasClaimed.Load()
	reply, err := migrationService(g.client).GetMigration(ctx, &internalpb.GetMigrationRequest{Tenant: m.tenant})
	stored := claim(reply.GetRunId())
	switch reason := client.ReasonOf(err); {
	case reason == client.ReasonTenantNotFound || reason == client.ReasonTenantRestoring:
		if hasClaimed {
			return tenantState{}, &ConflictError{m.tenant, Deleted}
		}
		return tenantState{exists: reason == client.ReasonTenantRestoring}, nil
	case err != nil:
		return tenantState{}, err
	case !isSameSource(reply.GetSource(), g.server.id):
		if hasClaimed {
			return tenantState{}, &ConflictError{m.tenant, Deleted}
		}
		return tenantState{exists: true}, m.requireNoSchema(ctx, reply.GetConsistencyToken())
	case stored == "":
		return tenantState{}, &ConflictError{m.tenant, Written}
	case hasClaimed && !stored.isOf(g.id):
		return tenantState{}, &ConflictError{m.tenant, TakenOver}
	}
	return tenantState{exists: true, claim: stored, token: reply.GetConsistencyToken()}, nil
}

// requireNoSchema checks that the tenant is empty at the token's revision, and returns a *ConflictError if
// not. Checking for a schema is enough, because a tenant cannot have tuples without one.
func (m *tenantMigration) requireNoSchema(ctx context.Context, token string) error {
	_, err := m.migration.client.ReadSchema(ctx, client.ReadSchemaRequest{Tenant: m.tenant, Consistency: client.Exactly(token)})
	switch {
	case err == nil:
		return &ConflictError{m.tenant, NotACopy}
	case client.ReasonOf(err) == client.ReasonSchemaNotFound:
		return nil
	}
	return err
}

// requireNoCutover returns a *ConflictError if applications appear to have switched to pemba for any tenant.
func (m *tenantMigration) requireNoCutover() error {
	if m.migration.isCutOver.Load() {
		return &ConflictError{m.tenant, AfterCutover}
	}
	return nil
}

// write sends a change to the tenant. It fails if applications appear to have switched to pemba already.
func (m *tenantMigration) write(ctx context.Context, r *internalpb.WriteMigrationRequest) error {
	if err := m.requireNoCutover(); err != nil {
		return err
	}
	return m.send(ctx, r)
}

// send attaches m's tenant and claim to r and sends it. If the write fails because of a conflict, send
// returns a *ConflictError.
func (m *tenantMigration) send(ctx context.Context, r *internalpb.WriteMigrationRequest) error {
	r.Tenant = m.tenant
	r.RunId = string(m.claim)
	_, err := migrationService(m.migration.client).WriteMigration(ctx, r)
	if err != nil && !client.IsTemporary(err) {
		if _, conflict := m.inspect(ctx); conflictOf(conflict) != 0 {
			return conflict
		}
	}
	return err
}

// takeOver stores a new claim, which makes all writes under earlier claims fail.
func (m *tenantMigration) takeOver(ctx context.Context, verifiedThrough string) error {
	m.renewClaim(verifiedThrough)
	if err := m.send(ctx, &internalpb.WriteMigrationRequest{TakeOver: true}); err != nil {
		return err
	}
	m.hasClaimed.Store(true)
	return nil
}

// conflictOf returns the Conflict of a *ConflictError, or 0 for any other error.
func conflictOf(err error) Conflict {
	if e, ok := errors.AsType[*ConflictError](err); ok {
		return e.Conflict
	}
	return 0
}
