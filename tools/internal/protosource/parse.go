// Package protosource reads pemba's .proto files with their comments, and derives the stability level of every symbol.
package protosource

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// An API maps the full names of services, messages and enums, such as "pemba.v1.Update.Operation", to their declarations.
type API map[string]*Block

// A Block is a service, a message or an enum.
type Block struct {
	// Kind is "service", "message" or "enum".
	Kind    string
	Package string
	Comment string
	Level   Level
	Members []Member
}

// A Member is a method, a field, a oneof or an enum value.
type Member struct {
	Name, Comment string
	// Label is "repeated", "optional", "oneof" or "one of `NAME`:".
	Label string
	// Types holds the type of a field, or the request and response types of a method, as written in the
	// source. A method's types may begin with "stream ".
	Types []string
	Level Level
}

var (
	blockLine  = regexp.MustCompile(`^(service|message|enum|oneof) (\w+) \{(\})?$`)
	methodLine = regexp.MustCompile(`^rpc (\w+)\((.+)\) returns \((.+)\);$`)
	fieldLine  = regexp.MustCompile(`^(?:(repeated|optional) )?(?:(map<.+>|[\w.]+) )?(\w+) = \d+;$`)
	otherLine  = regexp.MustCompile(`^$|^(syntax|package|import|option|reserved) `)
)

// Parse reads all .proto files in the given directory, which is proto/ or a copy of it. The files must be
// formatted with "buf format". Parse reads the source text because the compiled descriptors have no comments.
func Parse(module fs.FS) (API, error) {
	api := API{}
	err := fs.WalkDir(module, "pemba", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(file) != ".proto" {
			return err
		}
		text, err := fs.ReadFile(module, file)
		if err != nil {
			return err
		}
		return api.parseFile(file, string(text))
	})
	if err != nil {
		return nil, err
	}
	return api, api.setLevels()
}

func (api API) parseFile(file, text string) error {
	// "buf lint" requires a file's directory to match its package.
	pkg := strings.ReplaceAll(path.Dir(file), "/", ".")
	scope := pkg
	var comment, oneof string
	add := func(m Member) { api[scope].Members = append(api[scope].Members, m) }

	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if text, ok := strings.CutPrefix(line, "//"); ok {
			comment += strings.TrimPrefix(text, " ") + "\n"
			continue
		}

		block := blockLine.FindStringSubmatch(line)
		method := methodLine.FindStringSubmatch(line)
		field := fieldLine.FindStringSubmatch(line)
		switch {
		case otherLine.MatchString(line):
		case block != nil && block[1] == "oneof":
			oneof = "one of `" + block[2] + "`:"
			add(Member{Name: block[2], Comment: comment, Label: "oneof"})
		case block != nil:
			api[scope+"."+block[2]] = &Block{Kind: block[1], Package: pkg, Comment: comment}
			if block[3] == "" {
				scope += "." + block[2]
			}
		case line == "}" && oneof != "":
			oneof = ""
		case line == "}":
			scope = parent(scope)
		case method != nil:
			add(Member{Name: method[1], Comment: comment, Types: method[2:]})
		case field != nil:
			add(Member{Name: field[3], Comment: comment, Label: field[1] + oneof, Types: strings.Fields(strings.ReplaceAll(field[2], " ", ""))})
		default:
			return fmt.Errorf("%s: cannot parse %q", file, line)
		}
		comment = ""
	}
	return nil
}

// Resolve returns the full name of a type that is referenced from the given scope. It returns "" if the type
// is not one of pemba's.
func (api API) Resolve(scope, name string) string {
	for ; scope != ""; scope = parent(scope) {
		if full := scope + "." + name; api[full] != nil {
			return full
		}
	}
	if api[name] != nil {
		return name
	}
	return ""
}

// parent returns a full name without its last part.
func parent(name string) string { return name[:max(strings.LastIndexByte(name, '.'), 0)] }
