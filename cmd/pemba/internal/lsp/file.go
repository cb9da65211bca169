package lsp

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.lsp.dev/protocol"
	"go.lsp.dev/uri"

	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/schema"
)

const byteOrderMark = "\ufeff"

// A language is the type of a file, which determines how the server treats it.
type language int

const (
	otherLanguage language = iota
	schemaLanguage
	yamlLanguage
)

// languageOf determines a file's language from its name and the editor's language ID. The ID may be empty.
func languageOf(name, id string) language {
	switch extension := filepath.Ext(name); {
	case extension == ".fga":
		return otherLanguage
	case extension == ".yaml", extension == ".yml", id == "yaml" && extension != ".zed":
		return yamlLanguage
	case extension == ".zed", slices.Contains([]string{"pemba", "zed", "authzed", "spicedb"}, id):
		return schemaLanguage
	}
	return otherLanguage
}

// An identity holds the properties of a file that stay the same when its content is edited.
type identity struct {
	uri uri.URI
	// name is the absolute path. Imports are relative to it.
	name string
	// realName is the path with symbolic links resolved. It is used to tell whether two paths refer to the
	// same file.
	realName string
	language language
}

func newIdentity(u uri.URI, languageID string) identity {
	// A buffer need not have a file on disk. Default to a path under a directory that cannot exist, so that
	// relative imports from such a buffer fail.
	name := filepath.Join(os.DevNull, url.PathEscape(string(u)))
	if u.IsFile() {
		path := filepath.Clean(u.FsPath())
		// Resolving an import opens the parent directory, which would block if it were really a named pipe.
		// Use the path only if its parent is a directory or does not exist.
		if parent, err := os.Stat(filepath.Dir(path)); err != nil || parent.IsDir() {
			name = path
		}
	}
	return identity{uri: u, name: name, realName: realName(name), language: languageOf(name, languageID)}
}

// realName resolves the symbolic links in the name of a file, which need not exist.
func realName(name string) string {
	if resolved, err := filepath.EvalSymlinks(name); err == nil {
		return resolved
	}
	if dir, err := filepath.EvalSymlinks(filepath.Dir(name)); err == nil {
		return filepath.Join(dir, filepath.Base(name))
	}
	return name
}

// A file is one version of an editor's buffer or of a file on disk. It is immutable.
type file struct {
	identity
	*text
	// version is the editor's version number. It is set only for a file that is open in the editor.
	version protocol.Optional[int32]
	// The parts and index functions parse the file on first use and cache the result. Parsing is lazy because
	// many versions are replaced by the next edit before they are needed.
	parts func() parts
	index func() *index
}

// A parts value locates a file's schema, which is either inline or in another file. It is zero for a file
// that is neither a schema nor a validation file.
type parts struct {
	// source is nil unless the file itself contains a schema.
	source *source
	// yamlLines is the file's text, split into lines by YAML's rules. It is set only for a validation file.
	yamlLines *text
	// yamlError is the syntax error of a validation file, if it has one.
	yamlError *validationfile.Error
	// schemaFile is the path in a validation file's "schemaFile" key, or nil if there is no such key.
	schemaFile *link
}

// A link is a path to another file, together with the span where the path is written.
type link struct {
	span
	path string
}

func newFile(id identity, t *text) *file {
	f := &file{identity: id, text: t}
	f.parts = sync.OnceValue(f.findParts)
	f.index = sync.OnceValue(func() *index { return newIndex(f) })
	return f
}

// diskFile returns a file that the editor has not opened.
func diskFile(name string, l language, data []byte) *file {
	return newFile(identity{uri: uri.File(name), name: name, realName: realName(name), language: l}, newText(string(data), protocolBreaks))
}

func (f *file) isValidationFile() bool { return f.parts().yamlLines != nil }

// isSupported reports whether f is a schema or a validation file.
func (f *file) isSupported() bool { return f.language == schemaLanguage || f.isValidationFile() }

func (f *file) location(s span) protocol.Location {
	return protocol.Location{URI: f.uri, Range: f.rangeOf(s)}
}

// imports returns the imports of the file's schema. It works even if the schema has syntax errors.
func (f *file) imports() (links []link) {
	s := f.parts().source
	if s == nil || !schema.UsesImports(s.content) {
		return nil
	}
	// This runs after each keystroke, so parse only as far as the last import.
	for _, statement := range schema.ParseDraft(s.content[:endOfImports(s.content)]) {
		if i, ok := statement.Decl.(*schema.Import); ok {
			links = append(links, link{s.nameSpan(i.Pos, `"`+i.Path+`"`), i.Path})
		}
	}
	return links
}

// endOfImports returns an offset that lies beyond all of a schema's imports.
func endOfImports(content string) (end int) {
	for _, rest, found := strings.Cut(content, "import"); found; _, rest, found = strings.Cut(rest, "import") {
		// In a real import statement, the keyword is followed by a quoted path or a comment.
		if next := strings.TrimLeft(rest, " \t\r\n"); next != "" && strings.IndexByte(`"'/`, next[0]) >= 0 {
			end = len(content) - len(next)
		}
	}
	if n := strings.IndexByte(content[end:], '\n'); n >= 0 && content[end] != '/' {
		return end + n
	}
	return len(content)
}

// links returns the paths that f refers to: its "schemaFile" if it has one, and otherwise its imports.
func (f *file) links() []link {
	if l := f.parts().schemaFile; l != nil {
		return []link{*l}
	}
	return f.imports()
}

func (f *file) findParts() parts {
	switch f.language {
	case schemaLanguage:
		content := strings.TrimPrefix(f.content, byteOrderMark)
		start := anchor{0, len(f.content) - len(content)}
		return parts{source: &source{text: f.resplit(content, schemaBreaks), fileContent: f.content, firstLine: 1, anchors: []anchor{start}}}
	case yamlLanguage:
		return f.findYAMLParts()
	}
	return parts{}
}

// resplit is like newText, but reuses f.text if the file is ASCII with LF or CRLF line endings. The content
// argument must be the file's content without a byte order mark.
func (f *file) resplit(content, breaks string) *text {
	if len(f.marks) == 1 && len(f.lines) == strings.Count(content, "\n")+1 {
		return f.text
	}
	return newText(content, breaks)
}

var (
	// schemaKey matches a top-level "schema" or "schemaFile" key. It is the fallback for invalid YAML, such
	// as a file that lacks the "|" before its schema.
	schemaKey = regexp.MustCompile(`(?m)^\x{feff}?["']?schema(File)?["']?:([ \t]+[^\s#]|\s+(definition |caveat |use |/[/*]))`)
	// validationMarker matches text that is typical of a validation file. It rules out the YAML files of
	// other tools, many of which also have a "schema" key.
	validationMarker = regexp.MustCompile(`(?m)definition\s+\S+\s*\{|^\s+(relation \w+:|permission \w+ =|caveat \w+\(|definition \w+\s*$)|[^\s"\x27/*]\.zed\b|` +
		`\bassert(True|False|Caveated)\b|^never:|^relationships: *[|>]`)
)

// mayHaveSchemaKey reports whether content may have a top-level "schema" or "schemaFile" key. It is a quick
// test that avoids parsing most unrelated YAML files, such as an OpenAPI description of several megabytes.
func mayHaveSchemaKey(content string) bool {
	isTopLevelUnindented := false
	for line := range strings.Lines(strings.TrimPrefix(content, byteOrderMark)) {
		if strings.Contains(line, "schema") && (line[0] != ' ' || !isTopLevelUnindented) {
			return true
		}
		isTopLevelUnindented = isTopLevelUnindented || ('a' <= line[0] && line[0] <= 'z')
	}
	return false
}

func (f *file) findYAMLParts() parts {
	if !mayHaveSchemaKey(f.content) {
		return parts{}
	}
	inline, path, invalid := validationfile.FindSchema(f.name, []byte(f.content))
	hasKey := inline != nil || path != nil || (invalid != nil && schemaKey.MatchString(f.content))
	if !hasKey || !validationMarker.MatchString(f.content) {
		return parts{}
	}
	p := parts{yamlLines: f.resplit(f.content, yamlBreaks), yamlError: invalid}
	if inline != nil {
		p.source = scalarSource(p.yamlLines, inline)
	} else if path != nil {
		p.schemaFile = &link{scalarSource(p.yamlLines, path).inFile(span{0, len(path.Value)}), path.Value}
	}
	return p
}
