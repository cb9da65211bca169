package lsp

import (
	"strings"

	"go.lsp.dev/protocol"

	"github.com/pemba-authz/pemba/schema"
)

// placeholder is inserted at the cursor before the text is parsed for completion. It makes the parser see a
// name at the cursor, even if the user has typed nothing there yet, or has typed a keyword.
const placeholder = "x"

// complete returns all completion items that are valid at the cursor. The editor filters them by what the
// user has typed.
func complete(q query) (any, error) {
	content := q.file.content
	probe := newFile(q.file.identity, newText(content[:q.offset]+placeholder+content[q.offset:], protocolBreaks))
	m, ok := probe.index().referenceAt(q.offset)
	if !ok {
		start := len(strings.TrimRight(content[:q.offset], "abcdefghijklmnopqrstuvwxyz_"))
		return &protocol.CompletionList{Items: q.keywordItems(start, probe.index().keywordsAt(start)...)}, nil
	}

	list := &protocol.CompletionList{}
	isOffered := map[string]bool{}
	for _, c := range q.workspace.scopes(probe) {
		candidates, err := c.candidates(m)
		if err != nil {
			return nil, err
		}
		for _, s := range candidates {
			if !isOffered[s.name] && m.accepts(s) {
				isOffered[s.name] = true
				list.Items = append(list.Items, q.symbolItem(m.start, s, probe))
			}
		}
	}

	switch {
	case m.role == caveatRole && probe.index().uses("expiration"):
		list.Items = append(list.Items, q.keywordItems(m.start, "expiration")...)
	case m.role == operandRole && len(m.before) == 0 && probe.index().uses("self"):
		list.Items = append(list.Items, q.keywordItems(m.start, "self")...)
	}
	return list, nil
}

// accepts reports whether s is a useful completion for the reference r. The symbol must be in scope.
func (r reference) accepts(s *symbol) bool {
	if r.role == tuplesetRole {
		return s.kind == relationKind
	}
	// Do not suggest a permission or partial inside its own definition, unless the name is qualified, as in
	// parent->view.
	return s != r.symbol || len(r.before) > 0
}

// symbolItem returns a completion item for s. The item replaces the text between the start offset and the
// cursor.
func (q query) symbolItem(start int, s *symbol, probe *file) protocol.CompletionItem {
	item := protocol.CompletionItem{
		Label:  s.name,
		Kind:   icons[s.kind].completion,
		Detail: protocol.NewOptional(s.summary()),
		// The printer adds backquotes if the name needs them.
		TextEdit: &protocol.TextEdit{Range: q.file.rangeOf(span{start, q.offset}), NewText: schema.PrintExpr(&schema.Ref{Name: s.name})},
	}
	if s.file == probe && s.extent.touches(q.offset) {
		// Show only the kind and name. The cursor is inside this symbol's declaration, so the full text could
		// contain the completion placeholder.
		item.Detail = protocol.NewOptional(string(s.kind) + " " + s.name)
	}
	if doc := s.documentation(); doc != "" {
		item.Documentation = markdown(doc)
	}
	return item
}

func (q query) keywordItems(start int, words ...string) []protocol.CompletionItem {
	items := make([]protocol.CompletionItem, len(words))
	for i, word := range words {
		edit := &protocol.TextEdit{Range: q.file.rangeOf(span{start, q.offset}), NewText: word}
		items[i] = protocol.CompletionItem{Label: word, Kind: protocol.CompletionItemKindKeyword, TextEdit: edit}
	}
	return items
}

// keywordsAt returns the keywords that can begin at an offset of the file.
func (x *index) keywordsAt(offset int) []string {
	start := func(s schema.Statement) int { return x.source.nameSpan(s.Start, "").start }
	for _, s := range x.statements {
		switch at := start(s); {
		case at == offset:
			return []string{"definition", "caveat", "partial", "import", "use"}
		case at+len("use ") == offset && strings.HasSuffix(x.file.content[:offset], "use "):
			return schema.UseFlags()
		}
		for _, line := range s.Body {
			if start(line) == offset {
				return []string{"relation", "permission"}
			}
		}
	}
	return nil
}

// uses reports whether the file has a "use" directive for the given flag.
func (x *index) uses(flag string) bool {
	for _, s := range x.statements {
		if s.Decl == nil && strings.HasPrefix(x.source.content[x.source.at(s.Start):], "use "+flag) {
			return true
		}
	}
	return false
}
