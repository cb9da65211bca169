//go:build linux

package histories

import (
	"fmt"
	"math"
	"sync"
)

// truth is the knowledge about a fact at a revision.
type truth uint8

const (
	no truth = iota
	yes
	maybe // a change whose revision is unknown may have taken effect
)

// transition is one change of a fact. It took effect after the revision after, and no
// later than upTo.
type transition struct {
	after, upTo uint64
	value       bool
}

// fact is a binding, a membership or the permissions of a custom role. Only one
// client changes it.
type fact struct {
	name string

	mu          sync.Mutex
	transitions []transition // guarded by mu
}

// begin records the start of a change, end its success.
func (f *fact) begin(after uint64, value bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.transitions = append(f.transitions, transition{after, math.MaxUint64, value})
}

func (f *fact) end(after, upTo uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := &f.transitions[len(f.transitions)-1]
	t.after, t.upTo = after, upTo
}

// at returns the knowledge about the fact at a revision.
func (f *fact) at(rev uint64) truth {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := false
	for _, t := range f.transitions {
		switch {
		case rev >= t.upTo:
			now = t.value
		case rev > t.after && t.value != now:
			return maybe
		}
	}
	if now {
		return yes
	}
	return no
}

// and is "and", either is "or".
func and(a, b truth) truth {
	switch {
	case a == no || b == no:
		return no
	case a == yes && b == yes:
		return yes
	}
	return maybe
}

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
	owner    string // IAM token
	cloud    string
	folders  []string
	accounts []string
	groups   []string
	custom   string // ID of a custom role that only the last account has, on the first folder

	facts map[string]*fact // by name
}

// iamRoles are the roles that are granted. Each includes the previous ones.
var iamRoles = []string{"viewer", "editor"}

// customOf holds the two permissions that the custom role alternates between.
var customOf = map[bool]string{true: "compute.instances.get", false: "compute.disks.get"}

func bindingFact(role, subject, resource string) string {
	return fmt.Sprintf("%s of %s on %s", role, subject, resource)
}

func memberFact(account, group string) string { return fmt.Sprintf("%s in %s", account, group) }

const customFact = "the custom role"

// has is the oracle: it returns whether an account has a role on a folder at a
// revision.
func (w *iamWorld) has(account, role, folder string, rev uint64) truth {
	out, included := no, false
	for _, r := range iamRoles {
		if included = included || r == role; !included {
			continue
		}
		for _, on := range []string{folder, w.cloud} {
			out = or(out, w.fact(bindingFact(r, account, on), rev))
			for _, g := range w.groups {
				out = or(out, and(w.fact(memberFact(account, g), rev), w.fact(bindingFact(r, g, on), rev)))
			}
		}
	}
	return out
}

// permits is the oracle for the permission of the custom role.
func (w *iamWorld) permits(permission string, rev uint64) truth {
	first := w.fact(customFact, rev)
	if permission == customOf[false] && first != maybe {
		first = yes - first
	}
	return first
}

func (w *iamWorld) fact(name string, rev uint64) truth {
	if f := w.facts[name]; f != nil {
		return f.at(rev)
	}
	return no
}
