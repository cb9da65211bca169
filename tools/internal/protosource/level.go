package protosource

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A Level is one of the stability levels of docs/reference/compatibility.md.
//
// The comment of every public method ends with the line "Stability: stable." or "Stability: beta.". Messages and enums need
// no such marker: they are beta unless a stable or internal method uses them, directly or through other messages. A field or
// enum value has the level of its message or enum, unless it is marked as beta.
type Level string

// These are the levels. "buf breaking" covers all symbols that are not Beta.
const (
	Stable   Level = "stable"
	Beta     Level = "beta"
	Internal Level = "internal"
)

// internalPackages lists the packages in which every symbol is Internal.
var internalPackages = []string{"pemba.internalapi.v1", "pemba.node.v1"}

var markerLine = regexp.MustCompile(`(?m)^Stability: (stable|beta)\.\n\z`)

// Marker returns the stability level declared on the last line of a comment, or "" if there is none.
func Marker(comment string) Level {
	if m := markerLine.FindStringSubmatch(comment); m != nil {
		return Level(m[1])
	}
	return ""
}

// setLevels computes the stability level of every symbol. All symbols start as Beta. Internal packages and
// stable methods are then promoted, along with every type that they use.
func (api API) setLevels() error {
	for _, b := range api {
		b.Level = Beta
		for i := range b.Members {
			b.Members[i].Level = Beta
		}
	}
	for name, b := range api {
		if b.Kind != "service" && !slices.Contains(internalPackages, b.Package) {
			continue
		}
		if err := api.raise(name); err != nil {
			return err
		}
	}
	return nil
}

// raise promotes the named block and its members to Stable or Internal, except for members that are marked as
// beta. It recursively promotes the types that those members use. A service with only beta methods stays
// Beta.
func (api API) raise(name string) error {
	b := api[name]
	if b == nil || b.Level != Beta {
		return nil
	}
	if Marker(b.Comment) == Beta {
		return fmt.Errorf("%s is marked as beta, but a stable or internal symbol needs it: mark the method or field that uses it instead", name)
	}
	b.Level = Stable
	if slices.Contains(internalPackages, b.Package) {
		b.Level = Internal
	}
	for i := range b.Members {
		if err := api.raiseMember(name, &b.Members[i]); err != nil {
			return err
		}
	}
	if b.Kind == "service" && !slices.ContainsFunc(b.Members, func(m Member) bool { return m.Level != Beta }) {
		b.Level = Beta
	}
	// Promote the enclosing message too, because its name is part of a nested type's name.
	return api.raise(parent(name))
}

func (api API) raiseMember(scope string, m *Member) error {
	b := api[scope]
	marker := Marker(m.Comment)
	switch {
	case b.Level == Internal && marker != "":
		return fmt.Errorf("%s.%s is internal: remove the stability from its comment", scope, m.Name)
	case b.Level == Stable && b.Kind == "service" && marker == "":
		return fmt.Errorf(`%s.%s has no stability: end its comment with the line "Stability: beta." or "Stability: stable."`, scope, m.Name)
	case marker == Beta:
		return nil
	}
	m.Level = b.Level
	for _, used := range api.UsedBy(scope, *m) {
		// An internal method may share the messages of a beta method, as StreamEcho does. Do not promote
		// these messages if they are explicitly marked as beta.
		if b.Level == Internal && b.Kind == "service" && api[used].Package != b.Package && Marker(api[used].Comment) == Beta {
			continue
		}
		if err := api.raise(used); err != nil {
			return err
		}
	}
	return nil
}

var typeName = regexp.MustCompile(`[\w.]+`)

// UsedBy returns the full names of the messages and enums that m refers to directly. scope is the full name
// of m's block.
func (api API) UsedBy(scope string, m Member) []string {
	var used []string
	for _, word := range typeName.FindAllString(strings.Join(m.Types, " "), -1) {
		if name := api.Resolve(scope, word); name != "" {
			used = append(used, name)
		}
	}
	return used
}

// IsBeta reports whether the symbol with this full name is beta. The name of an enum value must include its enum.
// An unknown symbol is not beta.
func (api API) IsBeta(name string) bool {
	if b := api[name]; b != nil {
		return b.Level == Beta
	}
	b := api[parent(name)]
	return b != nil && slices.ContainsFunc(b.Members, func(m Member) bool { return parent(name)+"."+m.Name == name && m.Level == Beta })
}
