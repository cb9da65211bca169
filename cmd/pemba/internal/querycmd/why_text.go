package querycmd

import (
	"strings"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// reasonText returns the summary of an explanation. Its first line states the decision, and is colored
// accordingly.
func reasonText(reply *pb.ExplainResponse) cli.Text {
	style := cli.OutcomeStyle(reply.GetResult().GetDecision())
	if reply.GetError() != nil {
		style = cli.Bad
	}
	text := cli.WithFinalNewline(reply.GetSummary().GetText())
	decision, _, _ := strings.Cut(text, "\n")
	return cli.Join(style.Text(decision), cli.StylePaths(text[len(decision):]))
}

// stepStyles gives the style for each line of an evaluation tree, by the line's first word. The word
// "matches" is Bad because it marks an exclusion that denies access.
var stepStyles = map[string]cli.Style{
	graph.OutcomeAllowed.String():     cli.Good,
	graph.OutcomeDenied.String():      cli.Bad,
	graph.OutcomeConditional.String(): cli.Caution,
	graph.OutcomeFailed.String():      cli.Bad,
	"matches":                         cli.Bad,
}

// treeText returns the summary of an explanation, followed by the steps of the evaluation.
func treeText(reply *pb.ExplainResponse) cli.Text {
	steps, hasReason := strings.CutPrefix(cli.WithFinalNewline(reply.GetText()), reply.GetSummary().GetText())
	var text cli.Text
	if hasReason {
		text = reasonText(reply)
	}
	// User data cannot fake a line's first word, because the server keeps every error and value on a single
	// line.
	for line := range strings.Lines(steps) {
		word, _, _ := strings.Cut(line, " ")
		text = append(text, stepStyles[word].Lead(line, " ")...)
	}
	return text
}
