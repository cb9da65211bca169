package lsp

import (
	"fmt"
	"strings"

	"go.lsp.dev/protocol"
)

// A hover shows at most maxHoverSymbols declarations, each with at most maxHoverMembers members.
const (
	maxHoverSymbols = 10
	maxHoverMembers = 20
)

func hover(q query) (any, error) {
	m, targets, err := q.targets()
	if err != nil || len(targets.list) == 0 {
		return nil, err
	}
	var sections []string
	for _, s := range targets.list[:min(len(targets.list), maxHoverSymbols)] {
		sections = append(sections, strings.TrimSpace("```pemba\n"+s.declaration()+"\n```\n\n"+s.documentation()))
	}
	if more := len(targets.list) - maxHoverSymbols; more > 0 {
		sections = append(sections, fmt.Sprintf("and %d more", more))
	}
	return &protocol.Hover{Contents: markdown(strings.Join(sections, "\n\n---\n\n")), Range: new(q.file.rangeOf(m.span))}, nil
}

func markdown(value string) *protocol.MarkupContent {
	return &protocol.MarkupContent{Kind: protocol.MarkupKindMarkdown, Value: value}
}

// summary returns the declaration of s on one line, without a body in braces.
func (s *symbol) summary() string {
	var words []string
	head, _, _ := strings.Cut(s.code, "{")
	for line := range strings.Lines(head) {
		line, _, _ = strings.Cut(line, "//")
		words = append(words, strings.Fields(line)...)
	}
	return strings.Join(words, " ")
}

// declaration returns the code that a hover shows for s.
func (s *symbol) declaration() string {
	switch {
	case s.owner != nil:
		return "// in " + s.owner.summary() + "\n" + s.summary()
	case s.kind == caveatKind:
		return s.code
	case len(s.spreads)+len(s.members) == 0:
		return s.summary() + " {}"
	}
	var lines []string
	for _, name := range s.spreads {
		lines = append(lines, "..."+name)
	}
	for _, m := range s.members {
		lines = append(lines, m.summary())
	}
	if more := len(lines) - maxHoverMembers; more > 0 {
		lines = append(lines[:maxHoverMembers], fmt.Sprintf("// and %d more", more))
	}
	return s.summary() + " {\n  " + strings.Join(lines, "\n  ") + "\n}"
}

// markdownEscaper escapes a schema comment for display as Markdown. It prevents the comment from loading an
// image, and keeps texts such as "user:*" and "list<int>" from being read as markup.
var markdownEscaper = strings.NewReplacer(`\`, `\\`, "![", `!\[`, "<", `\<`, ":*", `:\*`)

// documentation returns the doc comment of s as Markdown. It strips comment markers and warning-suppression
// directives.
func (s *symbol) documentation() string {
	var lines []string
	for _, comment := range s.doc {
		marker := "/"
		if body, isBlock := strings.CutPrefix(comment, "/*"); isBlock {
			comment = strings.TrimSuffix(body, "*/")
			marker = "*"
		}
		for line := range strings.Lines(comment) {
			if !strings.Contains(line, "ignore-warning:") {
				lines = append(lines, strings.TrimSpace(strings.TrimLeft(strings.TrimSpace(line), marker)))
			}
		}
	}
	// After splitting at backquotes, the odd-numbered pieces are code spans. Markdown shows backslashes in
	// code spans literally, so escape a code span only if it contains image syntax.
	pieces := strings.Split(strings.TrimSpace(strings.Join(lines, "\n")), "`")
	for i, piece := range pieces {
		if i%2 == 0 || strings.Contains(piece, "![") {
			pieces[i] = markdownEscaper.Replace(piece)
		}
	}
	return strings.Join(pieces, "`")
}
