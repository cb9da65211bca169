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

// CountText returns n with a noun whose plural ends with "s", such as "1 check" or "2 checks".
func CountText(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// TuplesText returns "1 tuple" or "N tuples".
func TuplesText(n int) string { return CountText(n, "tuple") }

var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./:,@%+=-]+$`)

// ShellWord quotes s for a POSIX shell, unless it is safe without quotes.
func ShellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
