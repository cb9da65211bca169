// Package admission decides whether there is enough memory, disk space and quota for a command. Every command
// is checked once, on the node that appends it to the log. See DESIGN.md.
// This package is not part of the supported API and may change in any version.
package admission

import (
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// logOverhead is the number of bytes that a command takes in the log in addition to its encoding.
const logOverhead = 128

// A Claim describes the resources that one command needs. The zero value is always admitted.
type Claim struct {
	owner work.Owner
	// tenant is the name of the tenant that holds the owner's data. During a restore, it includes the restore
	// prefix.
	tenant string
	// data is the encoded command.
	data []byte
	// These fields are copied from the command's Growth, Limit and CompiledSize.
	growth, limit, compiledSize int64
	// These fields are copied from the command's Actor and MaxTenants.
	actor      string
	maxTenants int
	// mayRevoke is true if the command can only revoke access or delete data. It may also turn out to have no
	// effect.
	mayRevoke bool
	// mayUseReserve is true if the command revokes access by adding data, as a ban does. Deletions do not
	// need the reserve. They store only a request ID, which can replace an older ID.
	mayUseReserve bool
	// hasAllowance is true if the proposer has already charged the command to a separate allowance, such as
	// the IAM's allowance for sign-ins.
	hasAllowance bool

	// isInFlight is set from Ledger.Admit until Ledger.Settle.
	isInFlight bool
	// isLogged is true once the command has been charged to the hourly log allowance, so that a retried
	// append is not charged twice.
	isLogged bool
	// isOverLimit is true if the command did not fit, and was admitted only because it removes stored data.
	isOverLimit bool
	// updates is the number of tuple updates in the command. It is set only when the command's effect is
	// evaluated.
	updates int
}

// ClaimOf returns the claim for c. The data argument is the encoding of c, and is retained.
func ClaimOf(c *store.Command, data []byte) Claim {
	isOwners := c.Kind == store.KindWrite || c.Kind == store.KindCreateTenant || c.Kind == store.KindOpenTenant
	if !isOwners || c.IsExempt || c.Tenant == store.SystemTenant {
		return Claim{}
	}
	claim := Claim{
		owner:         c.Owner(),
		tenant:        c.Tenant,
		data:          data,
		growth:        c.Growth(),
		limit:         c.Limit,
		compiledSize:  c.CompiledSize,
		actor:         c.Actor,
		maxTenants:    c.MaxTenants,
		mayRevoke:     c.OnlyRevokes(),
		mayUseReserve: c.Revokes && c.AddsData(),
		hasAllowance:  c.IsPrepaid && !c.Revokes,
	}
	if claim.hasAllowance {
		// The command is not charged to its owner's limit.
		claim.limit = 0
	}
	return claim
}

// Growth estimates how many bytes of memory the command adds.
func (c *Claim) Growth() int64 { return c.growth }

func (c *Claim) logBytes() int64 { return int64(len(c.data)) + logOverhead }

// effect predicts the command's effect on s. hasPredecessors is true if the owner has earlier commands in
// flight, which s does not reflect yet.
func (c *Claim) effect(s *store.Store, hasPredecessors bool) Effect {
	if !c.mayRevoke {
		return Grants
	}
	entry, err := s.DecodeEntry(store.JoinEntry([][]byte{c.data}))
	if err != nil {
		return Grants
	}
	command := &entry.Commands[0]
	c.updates = len(command.Updates)
	effect, preview := EffectOf(s, command)
	if hasPredecessors && preview.Outcome.Code == store.CodePrecondition && writesTuples(command) {
		// The precondition may hold once the earlier commands have been applied. For example, each batch of
		// an import requires a record that the previous batch writes.
		return Restricts
	}
	return effect
}

// isCounted reports whether the command counts in account.inFlight.
func (c *Claim) isCounted() bool { return c.limit > 0 || c.isOverLimit }

// settlement returns the correction to apply to the command's accounts once its outcome is known. A removal
// that exceeds the limit is counted as waste when it is admitted. If it did remove data, that charge is
// refunded here.
func (c *Claim) settlement(out store.Outcome) account {
	if c.isOverLimit && out.Code == store.OK && !out.Replayed && out.Counts.Unchanged <= c.updates/2 {
		return account{inFlight: -1, wasted: -c.logBytes()}
	}
	return account{inFlight: -1}
}
