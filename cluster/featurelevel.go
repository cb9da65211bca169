package cluster

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// featureLevel is the highest level that this program supports. Level 2 added
// store.OpReplace, preconditions without an object type, and deletions in full
// tenants (store.Command.Level). Level 3 added the IAM's credentials other than
// authorized keys; the log has not changed. Level 4 added store.Count, events and
// store.KindOpenTenant. Level 5 added store.PreParamsUnwritten, store.PreUpdatesUnchanged and
// store.Command.Revokes, and store.OpReplace leaves expired tuples alone.
// Members of level 5 answer Peer.Term. Level 6 added what the APIs of SpiceDB and OpenFGA need.
const featureLevel = store.FeatureLevel

// levelOf returns the feature level that every member must have before c may be
// in the log. Extend it when a level adds something to commands: what is not
// listed is not proposed. If only the result of Apply differs, use
// Command.Level instead.
func levelOf(c *store.Command) int {
	switch c.Kind {
	case store.KindInit, store.KindCreateTenant, store.KindDeleteTenant, store.KindHorizon, store.KindIncarnation:
		return 1
	case store.KindOpenTenant:
		return 4
	case store.KindWrite:
		if slices.ContainsFunc(c.Preconditions, func(p store.Precondition) bool { return p.Kind >= store.PreParamsUnwritten }) {
			return 5
		}
		if len(c.Counts) > 0 {
			return 4
		}
		if slices.ContainsFunc(c.Updates, func(u store.Update) bool { return u.Op == store.OpReplace }) ||
			slices.ContainsFunc(c.Preconditions, func(p store.Precondition) bool { return p.IsAboutAnyType() }) {
			return 2
		}
		return 1
	}
	return featureLevel + 1
}

// setLevel sets the feature level at which c is applied, or returns why c must
// not be proposed yet.
func (n *Node) setLevel(c *store.Command) error {
	// The member that forwarded c may have applied a higher level already.
	c.Level = max(c.Level, n.FeatureLevel())
	if need := levelOf(c); need > c.Level {
		return fmt.Errorf("%w: this command needs feature level %d, the cluster has %d", ErrLevel, need, c.Level)
	}
	return nil
}
