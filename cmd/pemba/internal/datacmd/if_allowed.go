package datacmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/tuple"
)

// ifAllowedHelp is part of the help of the commands that have --if-allowed.
const ifAllowedHelp = `Use --if-allowed to act on behalf of a user. The listed tuples then change in one atomic
write, which commits only if each check is allowed at that moment. The key also needs the
check scope.`

// ifAllowedFlags holds --if-allowed and its related flags. They describe the permission checks that must pass
// for a write to commit.
type ifAllowedFlags struct {
	checks     []string
	context    string
	contextual []string
}

func (f *ifAllowedFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.checks, "if-allowed", nil, "fail unless this `CHECK`, written as object#permission@subject, is allowed; repeatable")
	cmd.Flags().StringVar(&f.context, "context", "", "caveat context of the checks, a `JSON` object")
	cmd.Flags().StringArrayVar(&f.contextual, "contextual-tuple", nil, "contextual `TUPLE` of the checks, which is not written; repeatable")
	cli.OnlyWith(cmd, cli.Setting{Flag: "if-allowed"}, "context", "contextual-tuple")
}

// isSet reports whether --if-allowed was given.
func (f *ifAllowedFlags) isSet() bool { return len(f.checks) > 0 }

// validateArgs is a cobra.PositionalArgs that rejects the combination of --batch-size and --if-allowed. A
// write with --if-allowed is never split into batches.
func (f *ifAllowedFlags) validateArgs(cmd *cobra.Command, _ []string) error {
	if !f.isSet() {
		return nil
	}
	return cli.RejectFlags(cmd, "with --if-allowed", "batch-size")
}

// parse parses the --if-allowed checks, and attaches the caveat context and contextual tuples to each.
func (f *ifAllowedFlags) parse() ([]client.Check, error) {
	var values map[string]any
	if f.context != "" {
		var err error
		if values, err = tuple.DecodeContext([]byte(f.context)); err != nil {
			return nil, fmt.Errorf("--context: %w", err)
		}
	}
	var contextual []tuple.Tuple
	for _, text := range f.contextual {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return nil, fmt.Errorf("--contextual-tuple: %w", err)
		}
		contextual = append(contextual, t)
	}
	var checks []client.Check
	for _, text := range f.checks {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return nil, fmt.Errorf("--if-allowed needs a check such as doc:readme#share@user:ann: %w", err)
		}
		if t.Caveat != "" || !t.ExpireTime.IsZero() {
			return nil, fmt.Errorf("--if-allowed %q: a check has no caveat or expiry; pass caveat parameters with --context", text)
		}
		checks = append(checks, client.Check{Object: t.Object, Permission: t.Relation, Subject: t.Subject, Context: values, ContextualTuples: contextual})
	}
	return checks, nil
}
