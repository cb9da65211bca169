package cli

import (
	"fmt"
	"regexp"
	"strings"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// DecisionName returns the name of a decision as commands print it, such as "allowed".
func DecisionName(d pb.Decision) string {
	return strings.ToLower(strings.TrimPrefix(d.String(), "DECISION_"))
}

// TuplesText returns "1 tuple" or "N tuples". The number must not have thousands separators, because it
// appears in an export's end line, which "pemba import" matches exactly.
func TuplesText(n int) string {
	if n == 1 {
		return "1 tuple"
	}
	return fmt.Sprintf("%d tuples", n)
}

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./:,@%+=-]+$`)

// ShellWord quotes s for a POSIX shell, unless it is safe without quotes.
func ShellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// OutcomeFailed is the outcome of a check that ended with an error instead of a decision.
const OutcomeFailed = "error"

// OutcomeStyle returns the style in which to print a decision. Any value other than allowed or conditional is
// styled as a denial.
func OutcomeStyle(d pb.Decision) Style { return OutcomeText(OutcomeName(d))[0].style }

// OutcomeText styles an outcome name, as returned by OutcomeName.
func OutcomeText(name string) Text {
	switch name {
	case DecisionName(pb.Decision_DECISION_ALLOWED):
		return Good.Text(name)
	case DecisionName(pb.Decision_DECISION_CONDITIONAL):
		return Caution.Text(name)
	}
	return Bad.Text(name)
}

// OutcomeName returns the name of a decision, or OutcomeFailed if there is no decision.
func OutcomeName(d pb.Decision) string {
	if d == pb.Decision_DECISION_UNSPECIFIED {
		return OutcomeFailed
	}
	return DecisionName(d)
}

var (
	// pathLabel matches the label that starts a path line in an explanation, such as "granted by". Only such
	// lines are styled, because other lines may quote user input.
	pathLabel = regexp.MustCompile(`^ +(reached|(granted|reached|also|and|canceled) by)  `)
	// pathStep matches a relation on a path, such as "-member->", with the spaces around it.
	pathStep = regexp.MustCompile(` -[^ :]+-> `)
)

// StylePaths highlights the relations, such as "-member->", in the access paths of an explanation.
func StylePaths(explanation string) (text Text) {
	for line := range strings.Lines(explanation) {
		end := 0
		if pathLabel.MatchString(line) {
			for _, match := range pathStep.FindAllStringIndex(line, -1) {
				text = append(text, span{Plain, line[end : match[0]+1]}, span{Relation, line[match[0]+1 : match[1]-1]})
				end = match[1] - 1
			}
		}
		text = append(text, span{Plain, line[end:]})
	}
	return text
}
