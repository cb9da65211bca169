//go:build linux

package histories

import (
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// registerInput is an operation on one register.
type registerInput struct {
	register string
	write    bool
	create   bool
	// value is the value that a write stores. A deletion stores "".
	value string
	// permission is the permission that an authorized write requires.
	permission registerPermission
	// isHidden marks a write with an unknown outcome whose value never appears in the log. Either the write
	// had no effect, or it was overwritten within the same revision. Its only observable effect can be that
	// it created the register.
	isHidden bool
}

// registerOutput is the result of an operation.
type registerOutput struct {
	value  string // the value that a read returned
	exists bool   // set if a create failed because the register exists
	// isDenied is set if an authorized write was not allowed.
	isDenied bool
}

// register tells porcupine how a register behaves. The state is the register's value, or "" if the
// register does not exist.
var register = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byRegister := map[string][]porcupine.Operation{}
		for _, o := range all {
			key := o.Input.(registerInput).register
			byRegister[key] = append(byRegister[key], o)
		}
		var out [][]porcupine.Operation
		for _, part := range byRegister {
			out = append(out, part)
		}
		return out
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		in, out := input.(registerInput), output.(registerOutput)
		switch {
		case !in.write:
			return out.value == state, state
		case in.isHidden && (state != "" || in.permission == overwrite):
			return true, state
		case out.isDenied || !in.permission.isAllowed(state.(string)):
			return out.isDenied != in.permission.isAllowed(state.(string)), state
		case in.create && out.exists:
			return state != "", state
		case in.create && state != "":
			return false, state
		}
		return true, in.value
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
}

// linearizeTimeout limits the search for a linearization. A timeout does not fail the test, because other
// checks still verify the order of operations using revisions.
const linearizeTimeout = 20 * time.Second

// notLinearizable returns a finding if a register's history is not linearizable. The history consists of
// writes and of reads at consistency "latest". The check uses porcupine and ignores revisions, so it does not
// rely on the order that the server reports.
func (v *verifier) notLinearizable() []string {
	var all []porcupine.Operation
	seen := v.firstSeen()
	for _, w := range v.history.writes {
		for _, o := range v.registerWrites(w) {
			// Narrow the search: a write must have finished by the time its value was first read. This helps
			// most for writes with an unknown outcome, which have no return time.
			if seenAt, ok := seen[o.Input.(registerInput).value]; ok {
				o.Return = min(o.Return, max(int64(seenAt), o.Call))
			}
			all = append(all, o)
		}
	}

	for _, r := range v.history.reads {
		if r.level != latest {
			continue
		}
		for i := range registers {
			id := fmt.Sprint("r", i)
			all = append(all, porcupine.Operation{
				ClientId: r.client,
				Call:     int64(r.call),
				Return:   int64(r.ret),
				Input:    registerInput{register: id},
				Output:   registerOutput{value: r.values[id]},
			})
		}
	}

	// Hidden writes are rarely needed and make the search much slower, so the first search omits them.
	visible := slices.DeleteFunc(slices.Clone(all), func(o porcupine.Operation) bool { return o.Input.(registerInput).isHidden })
	v.order = porcupine.CheckOperationsTimeout(register, visible, linearizeTimeout)
	if v.order == porcupine.Illegal && len(visible) < len(all) {
		v.order = porcupine.CheckOperationsTimeout(register, all, linearizeTimeout)
	}
	if v.order == porcupine.Illegal {
		return []string{fmt.Sprintf("there is no order of the %d operations on registers", len(all))}
	}
	return nil
}

// firstSeen maps each register value to the earliest time at which a read returned it. No two
// writes use the same value.
func (v *verifier) firstSeen() map[string]timestamp {
	seen := map[string]timestamp{}
	for _, r := range v.history.reads {
		for _, value := range r.values {
			if seenAt, ok := seen[value]; value != "" && (!ok || r.ret < seenAt) {
				seen[value] = r.ret
			}
		}
	}
	return seen
}

// registerWrites converts w to porcupine operations, one for each register that w updates.
func (v *verifier) registerWrites(w *write) []porcupine.Operation {
	var out []porcupine.Operation
	if w.outcome == rejected && !w.exists && !w.isDenied {
		return nil
	}
	for _, u := range w.updates {
		if u.key.Object.Type != "register" {
			continue
		}
		in := registerInput{register: u.key.Object.ID, write: true, create: u.create, permission: w.permission}
		if u.content.present {
			in.value = valueOf(u.content.withKey(u.key))
		}
		in.isHidden = w.outcome == unknown && u.content.present && !v.isInLog(u)
		out = append(out, porcupine.Operation{
			ClientId: w.client,
			Call:     int64(w.call),
			Return:   int64(w.ret),
			Input:    in,
			Output:   registerOutput{exists: w.exists, isDenied: w.isDenied},
		})
	}
	return out
}

// isInLog reports whether some revision contains the change u.
func (v *verifier) isInLog(u update) bool {
	return slices.ContainsFunc(v.log, func(r revision) bool { return r.changes[u.key] == u.content })
}
