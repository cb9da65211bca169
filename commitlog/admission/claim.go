// Package admission decides whether there is room for a command. Every command passes it once, on the node that
// puts the command into the log. See DESIGN.md.
//
// This package is not part of the supported API and may change in any version.
package admission

import (
	"slices"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// logOverhead is what a command takes in the log apart from its encoding, in bytes.
	logOverhead = 128
	// maxDeletionExtra is how many bytes a deletion may have for other things than tuples, such as its reason.
	maxDeletionExtra = 2 << 10
	// maxDeletionGrowth is the memory that a deletion may take beyond a limit. It suffices for the fence of a sync,
	// but not for a request ID.
	maxDeletionGrowth = 256
)

// A Claim is what one command needs. The zero value is always admitted.
type Claim struct {
	owner work.Owner
	// tenant holds the owner's data. It has the prefix of a tenant that is being restored.
	tenant string
	// data is the encoded command.
	data []byte
	// growth, limit and compiledSize are the command's Growth, Limit and CompiledSize.
	growth, limit, compiledSize int64
	// revokes says that the command only takes access away or only deletes.
	revokes bool
	// mayUseReserve says that the command revokes by adding data. A deletion needs memory only for its request ID,
	// which can replace an older one.
	mayUseReserve bool

	// isInFlight is set from Ledger.Admit until Ledger.Settle.
	isInFlight bool
	// isLogged says that the command has been counted, so that an append that is repeated does not count twice.
	isLogged bool
	// isOverLimit says that the command was admitted only because it deletes stored tuples.
	isOverLimit bool
	// updates counts the updates of such a deletion.
	updates int
}

// ClaimOf returns the claim of c, whose encoding is data. The claim keeps data.
func ClaimOf(c *store.Command, data []byte) Claim {
	isOwners := c.Kind == store.KindWrite || c.Kind == store.KindCreateTenant
	if !isOwners || c.IsExempt || c.Tenant == store.SystemTenant {
		return Claim{}
	}
	return Claim{
		owner: c.Owner(), tenant: c.Tenant, data: data,
		growth: c.Growth(), limit: c.Limit, compiledSize: c.CompiledSize,
		revokes: c.OnlyRevokes(), mayUseReserve: c.Revokes && c.AddsData(),
	}
}

// Growth estimates the bytes that the command adds to the memory.
func (c *Claim) Growth() int64 { return c.growth }

func (c *Claim) logBytes() int64 { return int64(len(c.data)) + logOverhead }

// deletesStored reports whether the command writes no tuple, and consists mostly of deletions of tuples that s
// holds. A deletion that might delete nothing could be repeated for ever, so it counts only while a, the account
// of its owner, has few of those.
func (c *Claim) deletesStored(s *store.Store, a account) bool {
	if c.growth > maxDeletionGrowth {
		return false
	}
	entry, err := s.DecodeEntry(store.JoinEntry([][]byte{c.data}))
	if err != nil {
		return false
	}
	command := &entry.Commands[0]
	writesTuples := slices.ContainsFunc(command.Updates, func(u store.Update) bool { return u.Op != store.OpDelete })
	c.updates = len(command.Updates)
	hasConditions := len(command.Preconditions) > 0 || command.RefuseAbsent
	// The request ID may be old or used, and an earlier deletion may name the same tuples.
	mayBeWasted := hasConditions || command.RequestID != "" || a.inFlight > 0
	v, err := s.View(c.tenant, 0)
	if err != nil || writesTuples || mayBeWasted && a.wasted >= max(c.limit, MinLimit) {
		return false
	}
	deleted := v.DeletedBytes(command.Updates, len(c.data))
	return deleted > 0 && len(c.data) <= 2*deleted+maxDeletionExtra
}

// settlement returns what the outcome of a deletion beyond the limit adds to the account of its owner.
func (c *Claim) settlement(out store.Outcome) account {
	if out.Code != store.OK || out.Replayed || out.Counts.Unchanged > c.updates/2 {
		return account{inFlight: -1, wasted: c.logBytes()}
	}
	return account{inFlight: -1}
}
