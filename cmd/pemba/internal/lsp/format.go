package lsp

import (
	"strings"

	"go.lsp.dev/protocol"

	"github.com/pemba-authz/pemba/graph/validationfile"
)

// format formats a file as "pemba schema format" does, but keeps its line endings and its byte order mark.
func format(q query) (any, error) {
	f := q.file
	content := strings.TrimPrefix(f.content, byteOrderMark)
	formatted, err := validationfile.Format(f.name, []byte(content))
	if err != nil {
		// A syntax error is already shown as a diagnostic. Returning it here too would interrupt users who
		// format on save.
		return nil, nil
	}

	if f.language == schemaLanguage && strings.HasPrefix(f.content[f.lines[0].end:], "\r\n") {
		formatted = strings.NewReplacer("\r\n", "\r\n", "\n", "\r\n").Replace(formatted)
	}
	// Restore the byte order mark, if the file has one.
	formatted = strings.TrimSuffix(f.content, content) + formatted
	if formatted == f.content {
		return []protocol.TextEdit{}, nil
	}

	// Leave unchanged leading and trailing lines out of the edit, so that the editor preserves any cursor or
	// marks there.
	before, after := strings.SplitAfter(f.content, "\n"), strings.SplitAfter(formatted, "\n")
	changed := span{0, len(f.content)}
	for len(before) > 0 && len(after) > 0 && before[0] == after[0] {
		changed.start += len(before[0])
		before, after = before[1:], after[1:]
	}
	for len(before) > 0 && len(after) > 0 && before[len(before)-1] == after[len(after)-1] {
		changed.end -= len(before[len(before)-1])
		before, after = before[:len(before)-1], after[:len(after)-1]
	}
	return []protocol.TextEdit{{Range: f.rangeOf(changed), NewText: strings.Join(after, "")}}, nil
}
