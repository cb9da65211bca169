package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

func TestProblemsOf_NamesTheCause(t *testing.T) {
	alarm := func(cause commitlog.Cause) []commitlog.Alarm { return []commitlog.Alarm{{Cause: cause}} }
	for _, c := range []struct {
		node commitlog.NodeStatus
		want string
	}{
		{commitlog.NodeStatus{Ready: true, Lag: maxLag, LastContact: maxAge}, "[]"},
		{commitlog.NodeStatus{Problem: "away", Voter: true}, "[voter_missing]"},
		{commitlog.NodeStatus{Problem: "away"}, "[node_missing]"},
		{commitlog.NodeStatus{}, "[catching_up]"},
		{commitlog.NodeStatus{Alarms: alarm(commitlog.AlarmClockWrong)}, "[clock_wrong]"},
		{commitlog.NodeStatus{Alarms: alarm(commitlog.AlarmDiskFull)}, "[disk_full]"},
		{commitlog.NodeStatus{Alarms: alarm(commitlog.AlarmMemoryLow)}, "[memory_low catching_up]"},
		{commitlog.NodeStatus{Ready: true, Lag: maxLag + 1}, "[lagging]"},
		{commitlog.NodeStatus{Ready: true, LastContact: maxAge + 1}, "[lagging]"},
		{commitlog.NodeStatus{Ready: true, State: "Candidate"}, "[lagging]"},
	} {
		var got []commitlog.Cause
		for _, p := range problemsOf(c.node, false) {
			got = append(got, p.Cause)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%+v: got %v, want %s", c.node, got, c.want)
		}
	}
}

func TestSlowDisks_AreCriticalIfWritesWaitForThem(t *testing.T) {
	alarms := []commitlog.Alarm{{Cause: commitlog.AlarmSlowDisk}}
	states := map[rune]commitlog.NodeStatus{
		'+': {Voter: true, Ready: true},
		's': {Voter: true, Ready: true, Alarms: alarms},
		'-': {Voter: true, Problem: "away"},
		'n': {Ready: true, Alarms: alarms},
	}
	for members, want := range map[string]commitlog.Severity{
		"s": commitlog.Critical, "ss+": commitlog.Critical, "s-+": commitlog.Critical,
		"s++": commitlog.Warning, "ss+++": commitlog.Warning, "nn+": commitlog.Warning,
	} {
		var nodes []commitlog.NodeStatus
		var list []commitlog.Problem
		for i, state := range members {
			n := states[state]
			n.ID = fmt.Sprint("n", i)
			nodes, list = append(nodes, n), append(list, problemsOf(n, false)...)
		}
		escalateSlowDisks(list, nodes)
		if got := list[0].Severity; got != want {
			t.Errorf("%s: got the severity %q, want %q", members, got, want)
		}
	}
}

func TestKeyProblems_BecomeCriticalAfterAMinute(t *testing.T) {
	usual := commitlog.NodeStatus{Keys: commitlog.KeySet{Digest: "a", Age: time.Hour}}
	for keys, want := range map[commitlog.KeySet]commitlog.Severity{
		{Digest: "a"}:                        "",
		{}:                                   "",
		{Digest: "b", Age: 59 * time.Second}: commitlog.Warning,
		{Digest: "b", Age: 61 * time.Second}: commitlog.Critical,
	} {
		var got commitlog.Severity
		for _, p := range keyProblems([]commitlog.NodeStatus{usual, usual, {Keys: keys}}) {
			got = p.Severity
		}
		if got != want {
			t.Errorf("%+v: got the severity %q, want %q", keys, got, want)
		}
	}
}
