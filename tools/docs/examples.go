package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tools/internal/protosource"
)

const examplesFile = "tools/docs/examples.txt"

// apiExamples maps the full name of a package, service or method, such as "pemba.v1.TupleService/Read", to the
// Markdown that follows its description.
type apiExamples map[string]string

// parseExamples parses the text of examplesFile, in which each section begins with the line "== NAME". It returns an
// error if a name is repeated or unknown, or if a stable method has no example.
func parseExamples(text string, api protosource.API) (apiExamples, error) {
	var errs []error
	examples := apiExamples{}
	for _, section := range strings.Split(text, "\n== ")[1:] {
		name, body, _ := strings.Cut(section, "\n")
		if _, isRepeated := examples[name]; isRepeated {
			errs = append(errs, fmt.Errorf("%s has two sections: merge them", name))
		}
		examples[name] = strings.TrimSpace(body)
	}

	unknown := maps.Clone(examples)
	for _, name := range slices.Sorted(maps.Keys(api)) {
		service := api[name]
		if service.Kind != "service" || service.Level == protosource.Internal {
			continue
		}
		delete(unknown, service.Package)
		delete(unknown, name)
		for _, m := range service.Members {
			method := name + "/" + m.Name
			delete(unknown, method)
			if m.Level == protosource.Stable && !showsCall(examples[method], method, m) {
				errs = append(errs, fmt.Errorf(`%s is stable: add the section "== %[1]s" with an example that calls it`, method))
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(unknown)) {
		errs = append(errs, fmt.Errorf("%s is not a public package, service or method: rename or remove its section", name))
	}
	return examples, errors.Join(errs...)
}

// showsCall reports whether an example calls the method m, which has the given full name. If the client sends a
// stream, curl cannot call the method, so the example shows the messages instead.
func showsCall(example, name string, m protosource.Member) bool {
	if strings.HasPrefix(m.Types[0], "stream ") {
		return strings.Contains(example, "```json\n")
	}
	return strings.Contains(example, "```console\n") && strings.Contains(example, "/"+name+" ")
}

// section returns the label and the Markdown for a name, after an empty line. It returns "" if the name has no section.
func (e apiExamples) section(label, name string) string {
	if e[name] == "" {
		return ""
	}
	return "\n" + label + e[name] + "\n"
}
