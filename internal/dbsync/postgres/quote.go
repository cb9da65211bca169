package postgres

import (
	"strings"

	"github.com/pemba-authz/pemba/internal/dbsync/syncfile"
)

// The results of literal and identifier contain no dollar sign, so they cannot end a dollar-quoted body.
var (
	literalEscaper    = strings.NewReplacer(`'`, `''`, `\`, `\\`, `$`, `\044`)
	identifierEscaper = strings.NewReplacer(`"`, `""`, `\`, `\\`, `$`, `\0024`)
	elementEscaper    = strings.NewReplacer(`"`, `\"`, `\`, `\\`)
)

// literal quotes text. The result does not depend on standard_conforming_strings.
func literal(text string) string {
	quoted := "'" + literalEscaper.Replace(text) + "'"
	if strings.Contains(quoted, `\`) {
		return "E" + quoted
	}
	return quoted
}

func identifier(name string) string {
	quoted := `"` + identifierEscaper.Replace(name) + `"`
	if strings.Contains(quoted, `\`) {
		return "U&" + quoted
	}
	return quoted
}

func tableIdentifier(name syncfile.TableName) string {
	if name.Schema == "" {
		return identifier(name.Table)
	}
	return identifier(name.Schema) + "." + identifier(name.Table)
}

// arrayText returns the input form of an array with the given elements.
func arrayText(elements []string) string {
	quoted := make([]string, len(elements))
	for i, element := range elements {
		quoted[i] = `"` + elementEscaper.Replace(element) + `"`
	}
	return "{" + strings.Join(quoted, ",") + "}"
}

// array returns an SQL expression for an array of the given type.
func array(elements []string, elementType string) string {
	return literal(arrayText(elements)) + "::" + elementType + "[]"
}

// quotedName returns the text that the type regclass accepts for a table.
func quotedName(name syncfile.TableName) string {
	quote := func(part string) string { return `"` + strings.ReplaceAll(part, `"`, `""`) + `"` }
	if name.Schema == "" {
		return quote(name.Table)
	}
	return quote(name.Schema) + "." + quote(name.Table)
}

// regclass returns an SQL expression for an array that holds the OID of a table.
func regclass(name syncfile.TableName) string {
	return "ARRAY[" + literal(quotedName(name)) + "::regclass::oid]"
}
