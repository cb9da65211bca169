//go:build linux

package histories

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/pemba-authz/pemba/tuple"
)

// A verifier checks what the clients have observed against pemba's guarantees. Its reference is the
// log of all revisions that was read from the cluster after the run.
type verifier struct {
	history *history
	// log holds the revisions of the run in order, starting after v.first. It is nil if the nodes have
	// discarded some of them.
	log             []revision
	first           uint64                // the revision just before the log begins
	last            uint64                // the last revision of the run
	checkWatchDelay bool                  // whether to report changes that reach subscribers too late
	order           porcupine.CheckResult // the result of the search for a linearization
	findings        []string              // the findings so far
}

// maxFindings is the maximum number of findings of one kind that are printed.
const maxFindings = 5

// report adds up to maxFindings of the given messages to v.findings, each prefixed with kind.
func (v *verifier) report(kind string, wrong []string) {
	for i, w := range wrong {
		if i == maxFindings {
			v.findings = append(v.findings, fmt.Sprintf("%s: and %d more", kind, len(wrong)-maxFindings))
			return
		}
		v.findings = append(v.findings, kind+": "+w)
	}
}

// reportViolations adds the violations that clients have noticed, grouped by their first
// word, so that many of one kind do not hide the others.
func (v *verifier) reportViolations() {
	var kinds []string
	byKind := map[string][]string{}
	for _, f := range v.history.violations {
		kind, _, _ := strings.Cut(f, " ")
		if byKind[kind] == nil {
			kinds = append(kinds, kind)
		}
		byKind[kind] = append(byKind[kind], f)
	}
	for _, kind := range kinds {
		v.report("seen", byKind[kind])
	}
}

// verify runs all checks and returns a description of each broken guarantee.
func (v *verifier) verify() []string {
	v.reportViolations()
	v.report("real time", v.olderThanAcknowledged())
	v.report("level", v.wrongLevel())
	v.report("staleness", v.tooStale())
	v.report("two leaders", v.severalLeaders())
	if v.log == nil {
		return v.findings
	}
	v.report("order of revisions", v.unordered())
	v.report("unexplained change", v.unexplained())
	v.report("acknowledged write", v.lostWrites())
	v.report("authorized write", v.unauthorizedWrites())
	v.report("read", v.wrongReads())
	v.report("answer", v.wrongDecisions())
	v.report("backup", v.wrongBackups())
	v.report("watch", v.wrongWatches())
	if v.checkWatchDelay {
		v.report("late watch", v.lateWatches())
	}
	v.report("linearizability", v.notLinearizable())
	return v.findings
}

// unordered finds revisions in the log that are not greater than their predecessor.
func (v *verifier) unordered() []string {
	var out []string
	last := v.first
	for _, r := range v.log {
		if r.rev <= last {
			out = append(out, fmt.Sprintf("%d follows %d", r.rev, last))
		}
		last = r.rev
	}
	return out
}

// explains reports whether w could be the write that set a tuple to the content c at revision rev.
func (w *write) explains(key tuple.Key, c content, rev uint64) bool {
	if w.outcome == rejected || (w.outcome == done && w.rev != rev) {
		return false
	}
	return slices.ContainsFunc(w.updates, func(u update) bool { return u.key == key && u.content == c })
}

// byKey groups the writes by the tuples that they change.
func (v *verifier) byKey() map[tuple.Key][]*write {
	out := map[tuple.Key][]*write{}
	for _, w := range v.history.writes {
		for _, u := range w.updates {
			out[u.key] = append(out[u.key], w)
		}
	}
	return out
}

// unexplained finds changes in the log that no write accounts for. Such a change comes from a write that was
// rejected, that no client sent, or that took effect twice.
func (v *verifier) unexplained() []string {
	var out []string
	writes := v.byKey()
	appliedAt := map[*write]uint64{}
	for _, r := range v.log {
		for key, c := range r.changes {
			var cause *write
			for _, w := range writes[key] {
				if w.explains(key, c, r.rev) && (cause == nil || w.outcome == done) {
					cause = w
				}
			}
			if cause == nil {
				out = append(out, fmt.Sprintf("revision %d: %s becomes %v%s", r.rev, key, c, claims(writes[key], key, c)))
				continue
			}
			// Look for writes that were applied twice. This works only for registers, whose values are
			// unique. For other tuples, an identical change may come from a different write.
			if earlierRev, seen := appliedAt[cause]; seen && earlierRev != r.rev && key.Object.Type == "register" && c.present {
				out = append(out, fmt.Sprintf("revision %d: %s becomes %v a second time, after %d", r.rev, key, c, earlierRev))
			}
			appliedAt[cause] = r.rev
		}
	}
	return out
}

// claims describes the writes that tried to set a tuple to the content c. The description is used in
// findings.
func claims(writes []*write, key tuple.Key, c content) string {
	var b strings.Builder
	for _, w := range writes {
		for _, u := range w.updates {
			if u.key == key && u.content == c {
				fmt.Fprintf(&b, "; client %d's write of it is %v at %d", w.client, w.outcome, w.rev)
			}
		}
	}
	return b.String()
}

// lostWrites finds acknowledged writes whose updates are missing at their revision. An update may be
// missing if another write that was committed in the same revision has overwritten it.
func (v *verifier) lostWrites() []string {
	var out []string
	writes := v.byKey()
	acknowledged := slices.DeleteFunc(slices.Clone(v.history.writes), func(w *write) bool { return w.outcome != done })
	slices.SortStableFunc(acknowledged, func(a, b *write) int { return cmp.Compare(a.rev, b.rev) })
	state := map[tuple.Key]content{}
	next := 0
	for _, w := range acknowledged {
		if w.rev > v.last {
			out = append(out, fmt.Sprintf("client %d's at revision %d is after the last revision, %d", w.client, w.rev, v.last))
			continue
		}
		for ; next < len(v.log) && v.log[next].rev <= w.rev; next++ {
			maps.Copy(state, v.log[next].changes)
		}
		for _, u := range w.updates {
			actual := state[u.key]
			if actual == u.content || slices.ContainsFunc(writes[u.key], func(o *write) bool { return o != w && o.explains(u.key, actual, w.rev) }) {
				continue
			}
			out = append(out, fmt.Sprintf("client %d's at revision %d: %s should be %v and is %v", w.client, w.rev, u.key, u.content, actual))
		}
	}
	return out
}

// A linearOp is a linearizable operation. It must observe every such operation that ended before it
// started.
type linearOp struct {
	operation
	kind    string
	isWrite bool
}

// linearOps returns the operations that must be linearizable: acknowledged writes, backups, and reads
// and checks at consistency "latest".
func (v *verifier) linearOps() []linearOp {
	var out []linearOp
	for _, w := range v.history.writes {
		if w.outcome == done {
			out = append(out, linearOp{operation: w.operation, kind: "write", isWrite: !w.isNoOp})
		}
	}
	for _, r := range v.history.reads {
		if r.level == latest {
			out = append(out, linearOp{operation: r.operation, kind: "read"})
		}
	}
	for _, a := range v.history.checks {
		if a.level == latest {
			out = append(out, linearOp{operation: a.operation, kind: "check"})
		}
	}
	for _, a := range v.history.backups {
		out = append(out, linearOp{operation: a.operation, kind: "backup"})
	}
	return out
}

// olderThanAcknowledged finds linearizable operations that go back in time. If operation A ends before
// operation B starts, B's revision must be at least A's. If both are writes, it must be greater.
func (v *verifier) olderThanAcknowledged() []string {
	var out []string
	all := v.linearOps()
	byEnd := slices.Clone(all)
	slices.SortFunc(byEnd, func(a, b linearOp) int { return cmp.Compare(a.ret, b.ret) })
	slices.SortFunc(all, func(a, b linearOp) int { return cmp.Compare(a.call, b.call) })
	var newest linearOp
	next := 0
	for _, t := range all {
		for ; next < len(byEnd) && byEnd[next].ret < t.call; next++ {
			if byEnd[next].rev > newest.rev {
				newest = byEnd[next]
			}
		}
		if t.rev < newest.rev || (t.isWrite && newest.isWrite && t.rev == newest.rev) {
			out = append(out, fmt.Sprintf("a %s on %s, %v after the start, is at revision %d, but a %s on %s %v earlier was at %d",
				t.kind, t.node, time.Duration(t.call), t.rev, newest.kind, newest.node, time.Duration(t.call-newest.ret), newest.rev))
		}
	}
	return out
}

// wrongLevel finds results that violate their consistency level. An "exactly" request must be served at its
// token's revision, and an "at least" request must not be served at an older one.
func (v *verifier) wrongLevel() []string {
	var out []string
	check := func(kind string, l level, tokenRev uint64, b operation) {
		if (l == exactly && b.rev != tokenRev) || (l == atLeast && b.rev < tokenRev) {
			out = append(out, fmt.Sprintf("%s on %s %v %d is at revision %d", kind, b.node, l, tokenRev, b.rev))
		}
	}
	for _, r := range v.history.reads {
		check("read", r.level, r.tokenRev, r.operation)
	}
	for _, a := range v.history.checks {
		check("check", a.level, a.tokenRev, a.operation)
	}
	return out
}

// maxStale is the maximum age of the data behind a result at consistency "any". It is the server's limit of
// ten seconds plus half a second, in case the server is descheduled between reading its clock and reading its
// data.
const maxStale = 10*time.Second + 500*time.Millisecond

// tooStale finds results that are staler than their node or replica allows. A result must reflect every write
// that was acknowledged longer ago than the staleness limit.
func (v *verifier) tooStale() []string {
	var out []string
	writes := slices.DeleteFunc(v.linearOps(), func(t linearOp) bool { return !t.isWrite })
	slices.SortFunc(writes, func(a, b linearOp) int { return cmp.Compare(a.ret, b.ret) })
	// Turn the revisions into a running maximum, so that each entry holds the newest revision acknowledged so
	// far.
	for i := 1; i < len(writes); i++ {
		writes[i].rev = max(writes[i].rev, writes[i-1].rev)
	}
	check := func(kind string, b operation, limit time.Duration) {
		n, _ := slices.BinarySearchFunc(writes, b.call-timestamp(limit), func(t linearOp, m timestamp) int { return cmp.Compare(t.ret, m) })
		if n > 0 && b.rev < writes[n-1].rev {
			out = append(out, fmt.Sprintf("a %s on %s, %v after the start, is at revision %d; %d was acknowledged more than %v before",
				kind, b.node, time.Duration(b.call), b.rev, writes[n-1].rev, limit))
		}
	}
	for _, r := range v.history.reads {
		if r.level == anyLevel {
			check("read", r.operation, maxStale)
		}
	}
	for _, a := range v.history.checks {
		if a.level == anyLevel || (a.stale > 0 && a.level == atLeast) {
			check("check", a.operation, cmp.Or(a.stale, maxStale))
		}
	}
	return out
}

// wrongReads finds reads that disagree with the log about the register values at their revision.
func (v *verifier) wrongReads() []string {
	var out []string
	reads := slices.Clone(v.history.reads)
	slices.SortFunc(reads, func(a, b *read) int { return cmp.Compare(a.rev, b.rev) })
	state := map[string]string{}
	next := 0
	for _, r := range reads {
		for ; next < len(v.log) && v.log[next].rev <= r.rev; next++ {
			applyRegisters(state, v.log[next])
		}
		if !maps.Equal(state, r.values) {
			out = append(out, fmt.Sprintf("on %s %v at revision %d has %v, want %v", r.node, r.level, r.rev, r.values, state))
		}
	}
	return out
}

// applyRegisters updates state, which maps register IDs to values, with the register changes in revision r.
func applyRegisters(state map[string]string, r revision) {
	for key, c := range r.changes {
		if key.Object.Type != "register" {
			continue
		}
		if c.present {
			state[key.Object.ID] = valueOf(c.withKey(key))
		} else {
			delete(state, key.Object.ID)
		}
	}
}

// wrongWatches finds watchers whose received revisions differ from the log.
func (v *verifier) wrongWatches() []string {
	var out []string
	for _, f := range v.history.watches {
		from, _ := slices.BinarySearchFunc(v.log, f.first+1, func(r revision, rev uint64) int { return cmp.Compare(r.rev, rev) })
		if why := firstDifference(v.log[from:], f.revisions); why != "" {
			out = append(out, fmt.Sprintf("%s from %d on: %s", f.name, f.first, why))
		}
	}
	return out
}

// maxWatchDelay limits the time from a write's acknowledgment to its delivery to a subscriber. It must exceed
// maxStale. A node that has lost its leader keeps its watches open for that long, and only then do
// subscribers switch nodes.
const maxWatchDelay = maxStale + 4*time.Second

// lateWatches finds writes that subscribers received too late or not at all.
func (v *verifier) lateWatches() []string {
	var out []string
	for _, f := range v.history.watches {
		if f.ended == 0 {
			continue // not a subscriber
		}
		for _, w := range v.history.writes {
			if w.outcome != done || w.rev <= f.first {
				continue
			}
			// If the revision never arrived, measure the delay up to the time when the subscriber stopped.
			seen := f.ended
			if i, _ := slices.BinarySearchFunc(f.revisions, w.rev, func(r revision, rev uint64) int { return cmp.Compare(r.rev, rev) }); i < len(f.seen) {
				seen = f.seen[i]
			}
			if late := time.Duration(seen - w.ret); late > maxWatchDelay {
				out = append(out, fmt.Sprintf("%s has not seen revision %d %v after its acknowledgement", f.name, w.rev, late.Round(time.Millisecond)))
			}
		}
	}
	return out
}

// firstDifference describes the first difference between two lists of revisions. It returns "" if the
// received list is a prefix of the expected list.
func firstDifference(want, got []revision) string {
	for i, r := range got {
		switch {
		case i >= len(want):
			return fmt.Sprintf("reports revision %d behind the end", r.rev)
		case r.rev != want[i].rev:
			return fmt.Sprintf("reports revision %d (%v) instead of %d (%v)", r.rev, r.changes, want[i].rev, want[i].changes)
		case !maps.Equal(r.changes, want[i].changes):
			return fmt.Sprintf("reports at revision %d %v instead of %v", r.rev, r.changes, want[i].changes)
		}
	}
	return ""
}

// severalLeaders finds Raft terms with more than one leader. A status report does not read the term and the
// role atomically. A node therefore counts as a term's leader only if two consecutive reports agree.
func (v *verifier) severalLeaders() []string {
	var out []string
	reports := slices.Clone(v.history.statuses)
	slices.SortStableFunc(reports, func(a, b statusReport) int { return cmp.Compare(a.time, b.time) })
	leaderOfTerm := map[uint64]string{}
	previous := map[string]statusReport{}
	for _, s := range reports {
		last := previous[s.node]
		previous[s.node] = s
		if !s.isLeader || !last.isLeader || last.term != s.term {
			continue
		}
		if other, taken := leaderOfTerm[s.term]; taken && other != s.node {
			out = append(out, fmt.Sprintf("%s and %s in term %d", other, s.node, s.term))
		}
		leaderOfTerm[s.term] = s.node
	}
	return out
}
