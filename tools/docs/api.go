package main

import (
	"fmt"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tools/internal/protosource"
)

// readAPI returns the declarations in proto/.
func readAPI() protosource.API {
	api, err := protosource.Parse(os.DirFS("proto"))
	if err != nil {
		log.Fatal(err)
	}
	return api
}

// typeLink formats a type name as Markdown, with a link if it is one of pemba's own types. scope is the full
// name of the declaration that uses the type.
func typeLink(api protosource.API, scope, name string) string {
	if rest, ok := strings.CutPrefix(name, "stream "); ok {
		return "a stream of " + typeLink(api, scope, rest)
	}
	full := api.Resolve(scope, name)
	if full == "" {
		return "`" + name + "`"
	}
	page := ""
	if api[full].Package != api[scope].Package {
		page = "api.md"
	}
	anchor := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(full, api[full].Package), ".", ""))
	return fmt.Sprintf("[%s](%s#%s)", name, page, anchor)
}

// methodScopes returns a sentence that lists the scopes that a method requires. It reads them from a test
// data file, which a test in package server keeps in sync with the server's rules.
func methodScopes(method string) string {
	const file = "server/testdata/scopes.txt"
	m := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(method) + `(?: +(\S*))?$`).FindStringSubmatch(readSource(file))
	switch {
	case m == nil:
		log.Fatalf("add %s and its scopes to %s", method, file)
	case m[1] == "":
		return "No scope is required."
	case m[1] == "no-key":
		return "No server key is required."
	}
	return "Required scopes: `" + strings.ReplaceAll(m[1], ",", "` and `") + "`."
}

func apiReference(pkg string, api protosource.API, examples apiExamples) string {
	var index, services, types strings.Builder
	for _, full := range slices.Sorted(maps.Keys(api)) {
		block := api[full]
		name := strings.TrimPrefix(full, pkg+".")
		if block.Package != pkg {
			continue
		}

		if block.Kind == "service" {
			fmt.Fprintf(&index, "- [%s](#%s)\n", name, strings.ToLower(name))
			fmt.Fprintf(&services, "\n## %s\n\n%s", name, markdown(block.Comment))
			services.WriteString(examples.section("", full))
			for _, m := range block.Members {
				fmt.Fprintf(&services, "\n### %s/%s\n\nTakes %s and returns %s. %s\n\n%s", name, m.Name, typeLink(api, full, m.Types[0]),
					typeLink(api, full, m.Types[1]), methodScopes(full+"/"+m.Name), markdown(m.Comment))
				services.WriteString(examples.section("**Example.** ", full+"/"+m.Name))
			}
			continue
		}

		fmt.Fprintf(&types, "\n### %s\n\n%s", name, markdown(block.Comment))
		if protosource.Marker(block.Comment) == "" {
			fmt.Fprintf(&types, "\nStability: %s.\n", block.Level)
		}

		if block.Kind == "enum" {
			types.WriteString("\n| Value | Description |\n|---|---|\n")
		} else if len(block.Members) > 0 {
			types.WriteString("\n| Field | Type | Description |\n|---|---|---|\n")
		}
		for _, m := range block.Members {
			kind := m.Label
			meaning := tableCell(m.Comment)
			for _, typ := range m.Types {
				kind += " " + typeLink(api, full, typ)
			}
			if block.Kind != "enum" {
				kind = " " + strings.TrimSpace(kind) + " |"
			}
			if name == "Error" && m.Name == "reason" {
				meaning = "Stable, machine-readable identifier; see [errors](errors.md)."
			}
			fmt.Fprintf(&types, "| `%s` |%s %s |\n", m.Name, kind, meaning)
		}
	}

	return "Each method and type states its [stability](compatibility.md#stability-levels). " +
		"A field has the stability of its message unless it says otherwise.\n\n" +
		"See also [scopes](../operate/security.md#scopes-and-rate-limits), [errors](errors.md), " +
		"[JSON over HTTP](../start/http.md) and [OpenAPI](../../api/native/openapi.json).\n\n" +
		index.String() + "- [Messages and enums](#messages-and-enums)\n" + examples.section("", pkg) +
		services.String() + "\n## Messages and enums\n" + types.String()
}
