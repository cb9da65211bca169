package postgres

import (
	"regexp"
	"slices"
	"strings"
)

// These expressions match parts of a parse tree.
var (
	// policiesField matches the start of a table's list of row-level security conditions. A row is visible
	// only if all conditions hold. The list has one condition for all permissive policies combined, and one
	// for each restrictive policy.
	policiesField = regexp.MustCompile(`\s:securityQuals\s+\(`)
	trueNode      = regexp.MustCompile(`^\{CONST\s+:consttype\s+16\s[^{}]*:constisnull\s+false\s[^{}]*\[[\s0]*\s1\s[\s0]*\]\s*\}$`)
	orNode        = regexp.MustCompile(`^\{BOOLEXPR\s+:boolop\s+or\s+:args\s+\(`)
)

// removeOpenPolicies strips the row-level security conditions from a parse tree, and reports whether there
// were any. It returns an error if a condition could hide rows.
//
// A condition is accepted only if it has the form "true" or "true OR ...". The rest of such an OR does not
// matter, because the planner discards it.
//
// The tree contains only the policies that actually apply, including those inside views.
func removeOpenPolicies(tree string) (rest string, hasPolicies bool, err error) {
	for {
		field := policiesField.FindStringIndex(tree)
		if field == nil {
			return tree, hasPolicies, nil
		}
		conditions, after := splitNodes(tree[field[1]:])
		if len(conditions) != 1 || !isAlwaysTrue(conditions[0]) {
			return "", false, setupErrorf("row-level security may hide rows from the sync's role, or from the owner of a view; " +
				"give that role a policy FOR SELECT USING (true) and exempt it from restrictive policies, or give it BYPASSRLS")
		}
		tree = tree[:field[0]] + after
		hasPolicies = true
	}
}

func isAlwaysTrue(node string) bool {
	if start := orNode.FindString(node); start != "" {
		operands, _ := splitNodes(node[len(start):])
		return slices.ContainsFunc(operands, trueNode.MatchString)
	}
	return trueNode.MatchString(node)
}

// splitNodes parses a list in a parse tree, starting just after the opening parenthesis. It returns the
// list's nodes and the remaining text. If the list is unterminated, it returns no nodes. Brackets inside
// names are escaped with a backslash.
func splitNodes(text string) (nodes []string, after string) {
	var depth, start int
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '{', '(':
			depth++
		case '}', ')':
			depth--
			if depth < 0 {
				return nodes, text[i+1:]
			}
			if depth == 0 {
				nodes = append(nodes, strings.TrimSpace(text[start:i+1]))
				start = i + 1
			}
		}
	}
	return nil, ""
}
