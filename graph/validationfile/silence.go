package validationfile

import (
	"bytes"
	"regexp"
)

// unknownIDWarning is the name of the warning about an ID that appears in no tuple.
const unknownIDWarning = "unknown-id"

var ignoreComment = regexp.MustCompile(`(^|\s)#\s*ignore-warning:\s*` + unknownIDWarning + `(\s|$)`)

// silencedLines returns the numbers of the lines for which a YAML comment silences unknownIDWarning. The
// comment is at the end of that line, or alone on the line before it.
func silencedLines(data []byte) map[int]bool {
	isSilenced := map[int]bool{}
	number := 0
	for line := range bytes.Lines(data) {
		number++
		line = bytes.TrimSpace(line)
		switch {
		case !ignoreComment.Match(line):
			// The line has no such comment.
		case line[0] == '#':
			isSilenced[number+1] = true
		default:
			isSilenced[number] = true
		}
	}
	return isSilenced
}
