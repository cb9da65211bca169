//go:build linux

package histories

import (
	"fmt"
	"math"
	"sync"
)

// truth says whether a fact holds at some revision: yes, no or maybe.
type truth uint8

const (
	no truth = iota
	yes
	maybe // a change whose revision is unknown may have taken effect
)

// transition is one change of a fact. The exact revision of the change may be unknown, but it lies
// in the interval (after, upTo].
type transition struct {
	after, upTo uint64
	value       bool
}

// A fact is a true-or-false statement about the IAM's state: that an access binding exists, that an
// account is in a group, or that the custom role has a certain permission. Each fact is changed by
// only one client.
type fact struct {
	name string

	mu          sync.Mutex
	transitions []transition // guarded by mu
}

// begin records that a client is about to set f to value. The parameter after is a revision known to precede
// the change.
func (f *fact) begin(after uint64, value bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.transitions = append(f.transitions, transition{after: after, upTo: math.MaxUint64, value: value})
}

// end completes the change that f.begin recorded. The change took effect in the revision range (after, upTo].
func (f *fact) end(after, upTo uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := &f.transitions[len(f.transitions)-1]
	t.after, t.upTo = after, upTo
}

// holdsAt returns whether f holds at revision rev, or maybe if that is not known.
func (f *fact) holdsAt(rev uint64) truth {
	f.mu.Lock()
	defer f.mu.Unlock()
	holds := false
	for _, t := range f.transitions {
		switch {
		case rev >= t.upTo:
			holds = t.value
		case rev > t.after && t.value != holds:
			return maybe
		}
	}
	if holds {
		return yes
	}
	return no
}

// and is the conjunction of three-valued logic.
func and(a, b truth) truth {
	switch {
	case a == no || b == no:
		return no
	case a == yes && b == yes:
		return yes
	}
	return maybe
}

// or is the disjunction of three-valued logic.
func or(a, b truth) truth {
	switch {
	case a == yes || b == yes:
		return yes
	case a == no && b == no:
		return no
	}
	return maybe
}

// iamWorld describes the data of an IAM history: accounts with roles on folders and
// on the cloud, granted directly or through groups, and a custom role.
type iamWorld struct {
	owner    string // the IAM token of the first owner
	cloud    string
	folders  []string
	accounts []string
	groups   []string
	// custom is the ID of the custom role. The role is granted only to the last account, on the first folder.
	custom string

	// facts maps the name of each fact to the fact.
	facts map[string]*fact
}

// iamRoles lists the predefined roles that clients grant. Each role includes the roles before it.
var iamRoles = []string{"viewer", "editor"}

// customPermission gives the custom role's only permission, depending on whether customFact is true or false.
var customPermission = map[bool]string{true: "compute.instances.get", false: "compute.disks.get"}

func bindingFact(role, subject, resource string) string {
	return fmt.Sprintf("%s of %s on %s", role, subject, resource)
}

func memberFact(account, group string) string { return fmt.Sprintf("%s in %s", account, group) }

const customFact = "the custom role"

// hasRole returns whether account should have role on folder at revision rev. It is the oracle for the
// predefined roles.
func (w *iamWorld) hasRole(account, role, folder string, rev uint64) truth {
	out := no
	// Consider the requested role and all later roles in iamRoles, because the later roles include it.
	included := false
	for _, r := range iamRoles {
		included = included || r == role
		if !included {
			continue
		}
		for _, resource := range []string{folder, w.cloud} {
			out = or(out, w.fact(bindingFact(r, account, resource), rev))
			for _, g := range w.groups {
				out = or(out, and(w.fact(memberFact(account, g), rev), w.fact(bindingFact(r, g, resource), rev)))
			}
		}
	}
	return out
}

// permits returns whether the custom role should contain permission at revision rev.
func (w *iamWorld) permits(permission string, rev uint64) truth {
	holds := w.fact(customFact, rev)
	if permission == customPermission[false] && holds != maybe {
		holds = yes - holds // swaps yes and no
	}
	return holds
}

// fact returns whether the named fact holds at revision rev. A fact that no client changes is false.
func (w *iamWorld) fact(name string, rev uint64) truth {
	if f := w.facts[name]; f != nil {
		return f.holdsAt(rev)
	}
	return no
}
