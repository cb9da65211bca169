package opscmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

// checkRollout runs the check. voters and down list pods by their numbers, such as "012". It returns the
// output, and whether the change was rejected.
func checkRollout(t *testing.T, from, to, voters, down string) (string, bool) {
	var ids []string
	for _, number := range voters {
		ids = append(ids, fmt.Sprintf("pemba-%c", number))
	}
	r := rollout{namespace: "authz", statefulSet: "pemba", domain: "voters", from: from, to: to}
	r.probe = func(_ context.Context, host string) ([]string, error) {
		if strings.ContainsAny(host, down) {
			return nil, errors.New("no answer")
		}
		return ids, nil
	}
	var out strings.Builder
	err := r.check(t.Context(), &out)
	return out.String(), err != nil
}

func TestRolloutCheck_AllowsOnlyRestartsThatKeepTheQuorum(t *testing.T) {
	for _, c := range []struct {
		from, to, voters, down string
		// rejection is a part of the output, or empty if the change must pass.
		rejection string
	}{
		{"3/a", "3/b", "012", "", ""},
		{"3/a", "3/b", "012", "0", "kubectl -n authz delete pod/pemba-0 --"},
		{"3/a", "3/b", "012", "1", "kubectl -n authz delete pod/pemba-1 --"},
		{"3/a", "3/b", "012", "2", ""},
		{"5/a", "5/b", "01234", "2", "kubectl -n authz delete pod/pemba-2 --"},
		{"3/a", "3/a", "012", "012", ""},
		{"3/a", "5/a", "012", "0", ""},
		{"3/a", "5/b", "012", "0", "kubectl -n authz delete pod/pemba-0 --"},
		{"3/a", "5/b", "012", "3", ""},
		{"5/a", "4/b", "0123", "4", ""},
		{"0/a", "3/b", "012", "012", ""},
		{"$(ROLLOUT)", "3/b", "", "012", ""},
		// A single node may restart and grow.
		{"1/a", "1/b", "0", "", ""},
		{"1/a", "1/b", "0", "0", ""},
		{"1/a", "3/b", "0", "12", ""},
		// There are fewer voters than pods.
		{"3/a", "3/b", "01", "", "fewer than three voters"},
		{"3/a", "3/b", "02", "", "fewer than three voters"},
		{"3/a", "3/b", "0", "", "fewer than three voters"},
		{"3/a", "3/b", "01", "2", "kubectl -n authz delete pod/pemba-2 --"},
		{"5/a", "5/b", "012", "", ""},
		// There are more voters than pods, because an earlier change has bypassed the hook.
		{"3/a", "3/b", "01234", "34", "2 of 5 voters without a pod"},
		{"3/a", "5/a", "01234", "34", ""},
		// No node responds.
		{"3/a", "3/b", "012", "012", "kubectl -n authz delete pod/pemba-0 pod/pemba-1 --"},
		{"3/a", "3/b", "012", "012", `If "pemba cluster status --wait" succeeds`},
	} {
		out, isRejected := checkRollout(t, c.from, c.to, c.voters, c.down)
		if isRejected != (c.rejection != "") || !strings.Contains(out, c.rejection) {
			t.Errorf("%+v: rejected is %v, with the output %q", c, isRejected, out)
		}
	}
}

func TestRolloutCheck_LeavesNoVoterWithoutAPod(t *testing.T) {
	for _, c := range []struct {
		from, to, voters, down string
		// stranded lists the voters that must leave first.
		stranded string
	}{
		{"5/a", "3/a", "01234", "", "34"},
		{"5/a", "3/b", "01234", "", "34"},
		{"5/a", "3/a", "01234", "0", "34"},
		{"5/a", "3/a", "01234", "34", "34"},
		{"5/a", "3/a", "0123", "", "3"},
		{"5/a", "3/a", "234", "", "34"},
		{"7/a", "4/b", "0123456", "", "456"},
		{"3/a", "1/b", "012", "", "12"},
		{"5/a", "3/a", "012", "", ""},
		{"5/a", "3/a", "012", "034", ""},
		{"7/a", "3/b", "012", "3456", ""},
		{"3/a", "1/b", "0", "12", ""},
		{"3/a", "0/a", "012", "", ""},
		{"$(ROLLOUT)", "1/a", "012", "", ""},
	} {
		out, isRejected := checkRollout(t, c.from, c.to, c.voters, c.down)
		if isRejected != (c.stranded != "") || strings.Contains(out, "--no-hooks") {
			t.Errorf("%+v: rejected is %v, with the output %q", c, isRejected, out)
		}
		for _, number := range c.voters {
			for _, verb := range []string{"demote", "remove"} {
				command := fmt.Sprintf("pemba cluster %s pemba-%c\n", verb, number)
				if strings.Contains(out, command) != strings.ContainsRune(c.stranded, number) {
					t.Errorf("%+v: the output is wrong about %q: %q", c, command, out)
				}
			}
		}
	}
}

func TestRolloutCheck_DoesNotShrinkIfNoNodeResponds(t *testing.T) {
	for _, to := range []string{"3/a", "3/b", "1/b"} {
		out, isRejected := checkRollout(t, "5/a", to, "012", "01234")
		// The repair procedure bypasses the hook, so it must not be offered for a change that lowers replicas.
		if !isRejected || !strings.Contains(out, "only after the cluster is healthy") || strings.Contains(out, "OnDelete") {
			t.Errorf("to %s: rejected is %v, with the output %q", to, isRejected, out)
		}
	}
}

func TestRolloutCheck_ReadsTheVotersOfANode(t *testing.T) {
	node, err := server.Open(t.Context(), server.Config{NodeID: "pemba-0", DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler),
		Telemetry: server.TelemetryConfig{AdminAddr: "127.0.0.1:0"}})
	harness.NoError(t, err)
	defer node.Close()
	if got, err := readVoters(t.Context(), node.AdminAddr()); err != nil || !slices.Equal(got, []string{"pemba-0"}) {
		t.Errorf("got %q and %v, want pemba-0", got, err)
	}
}
