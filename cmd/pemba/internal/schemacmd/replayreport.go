package schemacmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// maxReplayExamples limits the example questions that are printed for each group.
const maxReplayExamples = 3

// A replayReport says which recorded questions a new schema would decide differently. All its numbers
// count lines of the file of --questions.
type replayReport struct {
	// Differences is filled from groups by the method sort.
	Differences []*replayGroup `json:"differences"`

	// Checks counts the compared checks, except those that ContextOmitted counts.
	Checks int `json:"checks"`

	// ContextOmitted counts the checks that were compared without their context, because the log has
	// left it out.
	ContextOmitted int `json:"context_omitted"`

	// Lists counts the recorded lists. Their results are not compared.
	Lists int `json:"lists"`

	// These fields count the lines that were not compared, by reason.
	OtherTenants int    `json:"other_tenants"`
	OlderModels  int    `json:"older_models"`
	Malformed    int    `json:"malformed"`
	Dropped      uint64 `json:"dropped"`

	// IsSampled is set if the log has recorded only a share of the checks.
	IsSampled bool `json:"sampled"`

	groups map[replayKey]*replayGroup
}

// A replayKey holds the properties that the questions of a replayGroup share.
type replayKey struct {
	Caller string `json:"caller"`

	// Permission has the form TYPE#NAME.
	Permission string `json:"permission"`

	// Before and After are the outcomes under the old and the new schema. An outcome is the name of a
	// decision, "error" or "listed".
	Before string `json:"before"`
	After  string `json:"after"`

	// Reason is the reason of the error, if an outcome is "error".
	Reason string `json:"reason,omitempty"`

	IsContextOmitted bool `json:"context_omitted"`
}

// A replayGroup counts the questions whose outcome changes in the same way.
type replayGroup struct {
	replayKey
	Count    int      `json:"count"`
	Examples []string `json:"examples,omitempty"`
}

// add records that the outcome of a question changes from before to after.
func (r *replayReport) add(line *decisionlog.Line, before, after, reason string) {
	isCheck := line.Kind == decisionlog.KindCheck
	key := replayKey{
		Caller: line.Caller, Permission: line.Object.Type + "#" + line.Permission,
		Before: before, After: after, Reason: reason, IsContextOmitted: isCheck && line.IsContextOmitted,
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

func (r *replayReport) String() string {
	var b strings.Builder
	isList := func(g *replayGroup) bool { return g.Before == answeredList }
	r.writeSection(&b, r.Checks, "check", "would change", func(g *replayGroup) bool { return !g.IsContextOmitted && !isList(g) })
	r.writeSection(&b, r.ContextOmitted, "check", "whose context was left out would change without it", func(g *replayGroup) bool { return g.IsContextOmitted })
	r.writeSection(&b, r.Lists, "list", "would fail; results of lists are not compared", isList)
	for _, skipped := range []struct {
		n      int
		reason string
	}{
		{r.OtherTenants, "of other tenants"}, {r.OlderModels, "of older models"},
		{r.Malformed, "with malformed questions"}, {int(r.Dropped), "that the log has dropped"},
	} {
		if skipped.n > 0 {
			fmt.Fprintf(&b, "not compared: %s %s\n", cli.CountText(skipped.n, "line"), skipped.reason)
		}
	}
	if r.IsSampled {
		b.WriteString("the log is a sample, so rare callers may be missing\n")
	}
	return b.String()
}

// writeSection writes a heading such as "3 of 100 checks would change", followed by the groups for which
// selects returns true. It writes nothing if total is 0.
func (r *replayReport) writeSection(b *strings.Builder, total int, noun, predicate string, selects func(*replayGroup) bool) {
	if total == 0 {
		return
	}
	var rows strings.Builder
	changed := 0
	for _, g := range r.Differences {
		if !selects(g) {
			continue
		}
		changed += g.Count
		row := fmt.Sprintf("%s: %d %s -> %s", g.Permission, g.Count, g.Before, g.After)
		if g.Caller != "" {
			row = g.Caller + ", " + row
		}
		if g.Reason != "" {
			row += " (" + g.Reason + ")"
		}
		rows.WriteString("  " + cli.OneLine(row) + "\n")
		for _, example := range g.Examples {
			rows.WriteString("    " + cli.OneLine(example) + "\n")
		}
	}
	fmt.Fprintf(b, "%d of %s %s\n%s", changed, cli.CountText(total, noun), predicate, rows.String())
}
