package schemacmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// maxReplayExamples limits the example checks that are printed for each replayGroup.
const maxReplayExamples = 3

// A replayReport lists the recorded queries whose outcome would change under a new schema. Its counts refer
// to lines in the --queries file.
type replayReport struct {
	// Differences is the sorted list of groups. The sort method fills it in.
	Differences []*replayGroup `json:"differences"`

	// Checks counts the checks that were compared, except those counted in ContextOmitted.
	Checks int `json:"check_count"`

	// ContextOmitted counts the checks that were compared without a caveat context, because the log did not
	// record it.
	ContextOmitted int `json:"context_omitted_count"`

	// Lists counts the recorded lists. Their results are not compared.
	Lists int `json:"list_count"`

	// These fields count the lines that were not compared, by reason.
	OtherTenants int    `json:"other_tenant_count"`
	OlderModels  int    `json:"older_model_count"`
	Malformed    int    `json:"malformed_count"`
	Dropped      uint64 `json:"dropped_count"`

	// IsSampled is true if the log recorded only a sample of the checks.
	IsSampled bool `json:"sampled"`

	groups map[replayKey]*replayGroup
}

// A replayKey is the key for grouping changed queries.
type replayKey struct {
	Caller string `json:"caller"`

	// Permission has the form TYPE#NAME.
	Permission string `json:"permission"`

	// Before and After are the outcomes under the old and the new schema. An outcome is the name of a
	// decision, "error" or "listed".
	Before string `json:"before"`
	After  string `json:"after"`

	// Reason is the error reason if Before or After is "error".
	Reason string `json:"error_reason,omitempty"`

	IsContextOmitted bool `json:"context_omitted"`
}

// A replayGroup counts the queries whose outcome changes in the same way.
type replayGroup struct {
	replayKey
	Count    int      `json:"count"`
	Examples []string `json:"examples,omitempty"`
}

// add records a logged query whose outcome changes, along with its old and new outcomes.
func (r *replayReport) add(line *decisionlog.Line, before, after, reason string) {
	isCheck := line.Kind == decisionlog.KindCheck
	key := replayKey{
		Caller:           line.Caller,
		Permission:       line.Object.Type + "#" + line.Permission,
		Before:           before,
		After:            after,
		Reason:           reason,
		IsContextOmitted: isCheck && line.IsContextOmitted,
	}
	g := r.groups[key]
	if g == nil {
		g = &replayGroup{replayKey: key}
		if r.groups == nil {
			r.groups = map[replayKey]*replayGroup{}
		}
		r.groups[key] = g
	}
	g.Count++
	if isCheck && len(g.Examples) < maxReplayExamples {
		if example := fmt.Sprintf("%s %s %s", line.Object, line.Permission, line.Subject); !slices.Contains(g.Examples, example) {
			g.Examples = append(g.Examples, example)
		}
	}
}

// sort fills Differences with the groups, in a fixed order.
func (r *replayReport) sort() {
	r.Differences = slices.AppendSeq([]*replayGroup{}, maps.Values(r.groups))
	slices.SortFunc(r.Differences, func(a, b *replayGroup) int {
		return cmp.Or(
			cmp.Compare(a.Caller, b.Caller),
			cmp.Compare(a.Permission, b.Permission),
			cmp.Compare(a.After, b.After),
			cmp.Compare(a.Before, b.Before),
			cmp.Compare(a.Reason, b.Reason),
			cmp.Compare(fmt.Sprint(a.IsContextOmitted), fmt.Sprint(b.IsContextOmitted)),
		)
	})
}

// text formats the report for display.
func (r *replayReport) text() cli.Text {
	isList := func(g *replayGroup) bool { return g.Before == outcomeListed }
	text := cli.Join(
		r.section(r.Checks, "check", "would change", func(g *replayGroup) bool { return !g.IsContextOmitted && !isList(g) }),
		r.section(r.ContextOmitted, "check", "whose context was left out would change without it", func(g *replayGroup) bool { return g.IsContextOmitted }),
		r.section(r.Lists, "list", "would fail; results of lists are not compared", isList))
	for _, skipped := range []struct {
		n      int
		reason string
	}{
		{r.OtherTenants, "of other tenants"}, {r.OlderModels, "of older models"},
		{r.Malformed, "with malformed queries"}, {int(r.Dropped), "that the log has dropped"},
	} {
		if skipped.n > 0 {
			text = cli.Join(text, cli.Caution.Text("not compared"), ": ", numfmt.Count(skipped.n, "line"), " ", skipped.reason, "\n")
		}
	}
	if r.IsSampled {
		text = cli.Join(text, "the log is a sample, so rare callers may be missing\n")
	}
	return text
}

// section formats the groups that satisfy a predicate, under a heading such as "3 of 100 checks would
// change". It returns nothing if the total is 0.
func (r *replayReport) section(total int, noun, predicate string, selects func(*replayGroup) bool) cli.Text {
	if total == 0 {
		return nil
	}
	var rows cli.Text
	changed := 0
	for _, g := range r.Differences {
		if !selects(g) {
			continue
		}
		changed += g.Count
		before := fmt.Sprintf("%s: %d %s", g.Permission, g.Count, g.Before)
		reason := ""
		if g.Caller != "" {
			before = g.Caller + ", " + before
		}
		if g.Reason != "" {
			reason = " (" + cli.OneLine(g.Reason) + ")"
		}
		rows = append(rows, cli.Join("  ", cli.OneLine(before), " -> ", cli.OutcomeText(g.After), reason, "\n")...)
		for _, example := range g.Examples {
			rows = append(rows, cli.Join("    ", cli.OneLine(example), "\n")...)
		}
	}
	return cli.Join(cli.Verdict(changed == 0).Textf("%s of %s %s", numfmt.Thousands(changed), numfmt.Count(total, noun), predicate), "\n", rows)
}
