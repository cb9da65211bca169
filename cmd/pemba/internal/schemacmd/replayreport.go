package schemacmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/decisionlog"
)

const maxReplayExamples = 3 // of each group

// A replayReport says which questions of a file a schema would decide differently. Its numbers count lines.
type replayReport struct {
	Differences []*replayGroup `json:"differences"` // set by sort

	Checks         int `json:"checks"`          // compared, without those of ContextOmitted
	ContextOmitted int `json:"context_omitted"` // compared without their context
	Lists          int `json:"lists"`

	OtherTenants int    `json:"other_tenants"`
	OlderModels  int    `json:"older_models"`
	Malformed    int    `json:"malformed"`
	Dropped      uint64 `json:"dropped"`
	IsSampled    bool   `json:"sampled"`

	groups map[replayKey]*replayGroup
}

type replayKey struct {
	Caller           string `json:"caller"`
	Permission       string `json:"permission"` // TYPE#NAME
	Before           string `json:"before"`     // a decision, "error" or "listed"
	After            string `json:"after"`
	Reason           string `json:"reason,omitempty"` // of the error
	IsContextOmitted bool   `json:"context_omitted"`
}

// A replayGroup is the questions that change in the same way.
type replayGroup struct {
	replayKey
	Count    int      `json:"count"`
	Examples []string `json:"examples,omitempty"`
}

func (r *replayReport) add(line *decisionlog.Line, before, after, reason string) {
	isCheck := line.Kind == decisionlog.KindCheck
	key := replayKey{line.Caller, line.Object.Type + "#" + line.Permission, before, after, reason, isCheck && line.IsContextOmitted}
	g := r.groups[key]
	if g == nil {
		if g = (&replayGroup{replayKey: key}); r.groups == nil {
			r.groups = map[replayKey]*replayGroup{}
		}
		r.groups[key] = g
	}
	if g.Count++; isCheck && len(g.Examples) < maxReplayExamples {
		if example := fmt.Sprintf("%s %s %s", line.Object, line.Permission, line.Subject); !slices.Contains(g.Examples, example) {
			g.Examples = append(g.Examples, example)
		}
	}
}

func (r *replayReport) sort() {
	r.Differences = slices.AppendSeq([]*replayGroup{}, maps.Values(r.groups))
	slices.SortFunc(r.Differences, func(a, b *replayGroup) int {
		return cmp.Or(cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Permission, b.Permission), cmp.Compare(a.After, b.After),
			cmp.Compare(a.Before, b.Before), cmp.Compare(a.Reason, b.Reason), cmp.Compare(fmt.Sprint(a.IsContextOmitted), fmt.Sprint(b.IsContextOmitted)))
	})
}

func (r *replayReport) String() string {
	var b strings.Builder
	isList := func(g *replayGroup) bool { return g.Before == answeredList }
	r.writeSection(&b, r.Checks, "check", "would change", func(g *replayGroup) bool { return !g.IsContextOmitted && !isList(g) })
	r.writeSection(&b, r.ContextOmitted, "check", "whose context was left out would change without it", func(g *replayGroup) bool { return g.IsContextOmitted })
	r.writeSection(&b, r.Lists, "list", "would fail; results of lists are not compared", isList)
	for _, skipped := range []struct {
		n    int
		what string
	}{
		{r.OtherTenants, "of other tenants"}, {r.OlderModels, "of older models"},
		{r.Malformed, "with malformed questions"}, {int(r.Dropped), "that the log has dropped"},
	} {
		if skipped.n > 0 {
			fmt.Fprintf(&b, "not compared: %s %s\n", countOf(skipped.n, "line"), skipped.what)
		}
	}
	if r.IsSampled {
		b.WriteString("the log is a sample, so rare callers may be missing\n")
	}
	return b.String()
}

// writeSection writes the selected groups, which are among total lines.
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
	fmt.Fprintf(b, "%d of %s %s\n%s", changed, countOf(total, noun), predicate, rows.String())
}

func countOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
