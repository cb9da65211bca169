// Package generate writes typed code for a schema, in Go, TypeScript or Python. With that code, a compiler or
// type checker rejects a removed permission or a subject of the wrong type.
// This package is not part of the supported API and may change in any version.
//
// The code has a constant for each name in the schema, a type for each kind of subject, and functions that
// return tuples and checks for pemba's client in that language. For TypeScript and Python, there are also
// functions for lists.
package generate

import (
	"embed"
	"fmt"
	"go/format"
	"go/token"
	"strings"
	"text/template"

	"github.com/pemba-authz/pemba/schema"
)

// A Language is a programming language for which code can be generated.
type Language string

// The supported languages.
const (
	Go         Language = "go"
	TypeScript Language = "typescript"
	Python     Language = "python"
)

// DefaultPackage is the default of Config.Package.
const DefaultPackage = "policy"

// Config configures Code.
type Config struct {
	// Language is required.
	Language Language

	// Package is the package name of generated Go code. The default is DefaultPackage. It must be empty for
	// other languages.
	Package string
}

// Validate returns an error if Code cannot use c.
func (c Config) Validate() error {
	_, isKnown := paramTypes[c.Language]
	switch {
	case !isKnown:
		return fmt.Errorf("unknown language %q; use go, typescript or python", c.Language)
	case c.Package == "":
		return nil
	case c.Language != Go:
		return fmt.Errorf("only Go code has a package name; omit it for %s", c.Language)
	case !token.IsIdentifier(c.Package) || c.Package == "_":
		return fmt.Errorf("%q cannot be the name of a Go package; use a name such as %s", c.Package, DefaultPackage)
	}
	return nil
}

//go:embed templates
var templates embed.FS

// Code returns the text of one source file for the schema s, which must have passed schema.Validate. The text
// does not depend on the order of the declarations in s, or on its comments. If two names of the schema would
// get the same identifier, the error is a *CollisionError.
func Code(s *schema.Schema, c Config) (string, error) {
	if err := c.Validate(); err != nil {
		return "", err
	}

	names := newScope(c.Language)
	functions := names.templateFunctions()
	functions["paramType"] = paramTypes[c.Language].of
	functions["literals"] = literals
	u := &unions{language: c.Language, large: map[string]largeUnion{}}
	functions["union"] = u.of
	functions["largeUnions"] = func() map[string]largeUnion { return u.large }

	file := string(c.Language) + ".tmpl"
	t, err := template.New(file).Funcs(functions).ParseFS(templates, "templates/"+file)
	if err != nil {
		return "", fmt.Errorf("parse template: %w", err)
	}

	var text strings.Builder
	if err := t.Execute(&text, newModel(s, c)); err != nil {
		return "", fmt.Errorf("execute template: %w", err)
	}
	if names.collision != nil {
		return "", names.collision
	}

	if c.Language != Go {
		return text.String(), nil
	}
	formatted, err := format.Source([]byte(text.String()))
	if err != nil {
		return "", fmt.Errorf("format the generated code: %w", err)
	}
	return string(formatted), nil
}
