package cli

import (
	"regexp"
	"strings"
)

var (
	// pathLabel matches the start of the lines on which an explanation shows a path. Other lines may quote what a user wrote.
	pathLabel = regexp.MustCompile(`^ +(reached|(granted|reached|also|and|canceled) by)  `)
	// pathStep matches a relation on a path, such as "-member->", with the spaces around it.
	pathStep = regexp.MustCompile(` -[^ :]+-> `)
)

// StylePaths returns the lines of an explanation, with the style Relation on the steps of its paths.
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
