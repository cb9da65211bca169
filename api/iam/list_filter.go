package iam

import (
	"regexp"
	"slices"
	"strings"

	core "github.com/pemba-authz/pemba/iam"
)

// filterPattern matches name="NAME", the only filter that lists of resources support.
var filterPattern = regexp.MustCompile(`^\s*name\s*=\s*(?:"([^"]*)"|'([^']*)')\s*$`)

// nameIn returns the name from a filter of the form name="NAME". It returns "" for an empty filter.
func nameIn(filter string) (string, error) {
	if filter == "" {
		return "", nil
	}
	m := filterPattern.FindStringSubmatch(filter)
	if m == nil || m[1]+m[2] == "" {
		return "", invalid("filter", "this list does not support the filter expression", `write name="NAME"`)
	}
	return m[1] + m[2], nil
}

// quoted is a regular expression that matches a value in single or double quotes. It does not support escape
// sequences, because group names and IDs cannot contain quotes or spaces.
const quoted = `(?:"[^"]*"|'[^']*')`

var (
	quotedPattern    = regexp.MustCompile(quoted)
	andPattern       = regexp.MustCompile(`(?i)\s+and\s+`)
	conditionPattern = regexp.MustCompile(
		`^\s*(id|name)(?:\s*=\s*` + quoted + `|\s+(?i:(contains))\s*` + quoted + `|\s+(?i:in)\s*\(\s*` + quoted + `(?:\s*,\s*` + quoted + `)*\s*\))\s*$`)
)

// groupFilter parses the filter expression of ListEffective. The expression is a list of conditions joined by
// AND. Each condition tests "id" or "name" with the operator "=", "IN" or "contains". An empty filter matches
// all groups.
func groupFilter(text string) (core.GroupFilter, error) {
	var conditions []func(*core.Group) bool
	for _, part := range andPattern.Split(text, -1) {
		if text == "" {
			break
		}
		m := conditionPattern.FindStringSubmatch(part)
		if m == nil {
			return core.GroupFilter{}, invalid("filter", "this list does not support the filter expression",
				`write name="NAME", name contains "PART" or id IN ("A", "B"), and join conditions with AND`)
		}
		values := mapSlice(quotedPattern.FindAllString(part, -1), func(q string) string { return q[1 : len(q)-1] })
		conditions = append(conditions, func(g *core.Group) bool {
			value := g.Name
			if m[1] == "id" {
				value = g.ID
			}
			return slices.Contains(values, value) || (m[2] != "" && strings.Contains(value, values[0]))
		})
	}
	return core.GroupFilter{
		Text: text,
		Matches: func(g *core.Group) bool {
			return !slices.ContainsFunc(conditions, func(holds func(*core.Group) bool) bool { return !holds(g) })
		},
	}, nil
}
