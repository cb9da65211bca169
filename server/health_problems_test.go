package server

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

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
