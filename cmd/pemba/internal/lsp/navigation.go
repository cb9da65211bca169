package lsp

import (
	"slices"
	"strings"

	"go.lsp.dev/protocol"
)

// targets returns the reference at the cursor and the symbols that it resolves to. Both are zero if there is
// no name at the cursor.
func (q query) targets() (r reference, found symbolSet, err error) {
	r, ok := q.file.index().referenceAt(q.offset)
	if !ok {
		return r, found, nil
	}
	for _, c := range q.workspace.scopes(q.file) {
		symbols, err := c.resolve(r)
		if err != nil {
			return r, found, err
		}
		found.add(symbols)
	}
	return r, found, nil
}

func definition(q query) (any, error) {
	for _, l := range q.file.links() {
		if l.touches(q.offset) {
			return q.follow(l), nil
		}
	}
	_, targets, err := q.targets()
	var locations []protocol.Location
	for _, s := range targets.list {
		locations = append(locations, s.file.location(s.span))
	}
	return locations, err
}

// follow returns the location that the link l points to, which is the start of a file. It returns nil if
// neither the current file nor any schema that imports it may read the target.
func (q query) follow(l link) []protocol.Location {
	roots := []*file{q.file}
	for _, p := range q.workspace.schemas() {
		if p.contains(q.file) {
			roots = append(roots, p.root)
		}
	}
	for _, root := range roots {
		if name, data, err := q.workspace.options().ReadReference(root.name, q.file.name, l.path); err == nil {
			return []protocol.Location{{URI: q.workspace.imported(name, data).uri}}
		}
	}
	return nil
}

// occurrences returns the locations of all references to the symbol at the cursor. If the name at the cursor
// resolves to several symbols, it returns the references to any of them.
func (q query) occurrences() (locations []protocol.Location, err error) {
	at, targets, err := q.targets()
	if err != nil || len(targets.list) == 0 {
		return nil, err
	}
	isSeen := map[protocol.Location]bool{}
	for _, c := range q.workspace.scopes(q.file) {
		for _, m := range c.referencesNamed(at.name) {
			symbols, err := c.resolve(m)
			if err != nil {
				return nil, err
			}
			l := m.symbol.file.location(m.span)
			isWanted := m.role != declarationRole || q.includeDeclaration
			if isWanted && !isSeen[l] && slices.ContainsFunc(symbols, func(s *symbol) bool { return targets.has[s] }) {
				isSeen[l] = true
				locations = append(locations, l)
			}
		}
	}
	return locations, nil
}

// referencesNamed returns all references with the given name, whichever symbol they refer to.
func (sc *scope) referencesNamed(name string) (found []reference) {
	for _, f := range sc.files {
		for _, m := range f.index().references {
			if m.name == name {
				found = append(found, m)
			}
		}
	}
	return found
}

func findReferences(q query) (any, error) { return q.occurrences() }

func highlights(q query) (any, error) {
	q.includeDeclaration = true
	locations, err := q.occurrences()
	var found []protocol.DocumentHighlight
	for _, l := range locations {
		if l.URI == q.file.uri {
			found = append(found, protocol.DocumentHighlight{Range: l.Range, Kind: protocol.DocumentHighlightKindText})
		}
	}
	return found, err
}

// icons maps each symbol kind to its closest LSP equivalents. Editors use them to choose icons in the outline
// and in completion lists.
var icons = map[kind]struct {
	outline    protocol.SymbolKind
	completion protocol.CompletionItemKind
}{
	definitionKind: {protocol.SymbolKindClass, protocol.CompletionItemKindClass},
	partialKind:    {protocol.SymbolKindInterface, protocol.CompletionItemKindInterface},
	caveatKind:     {protocol.SymbolKindFunction, protocol.CompletionItemKindFunction},
	relationKind:   {protocol.SymbolKindField, protocol.CompletionItemKindField},
	permissionKind: {protocol.SymbolKindMethod, protocol.CompletionItemKindMethod},
}

func outline(q query) (any, error) {
	entry := func(s *symbol, detail string) protocol.DocumentSymbol {
		return protocol.DocumentSymbol{
			Name:           s.name,
			Detail:         &detail,
			Kind:           icons[s.kind].outline,
			Range:          q.file.rangeOf(s.extent),
			SelectionRange: q.file.rangeOf(s.span),
		}
	}
	var entries []protocol.DocumentSymbol
	for _, s := range q.file.index().symbols {
		parent := entry(s, string(s.kind))
		for _, m := range s.members {
			code := m.summary()
			parent.Children = append(parent.Children, entry(m, strings.TrimSpace(code[strings.IndexAny(code, ":=")+1:])))
		}
		entries = append(entries, parent)
	}
	return entries, nil
}
