package iam

import (
	"regexp"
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
