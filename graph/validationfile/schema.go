package validationfile

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
)

// A Schema is the text of a schema. It remembers which file each line comes from, so that errors
// can point there.
type Schema struct {
	Text string

	// origins has at least one element, and is sorted by textLine.
	origins []origin
}

// An origin maps a range of lines in Schema.Text back to their source file. The range starts at textLine. The
// other fields give the corresponding file name and line number.
type origin struct {
	textLine int
	name     string
	line     int

	// isConverted is true if the text was converted from an OpenFGA model, so its lines do not correspond to
	// the file's lines.
	isConverted bool
}

// NewSchema returns a schema whose source begins at line firstLine of the named file.
func NewSchema(name, source string, firstLine int) Schema {
	return Schema{Text: source, origins: []origin{{textLine: 1, name: name, line: firstLine}}}
}

// locate converts a line of s.Text to the name of a file and a line in that file.
func (s Schema) locate(line int) (string, int) {
	o := s.origins[0]
	for _, next := range s.origins[1:] {
		if next.textLine <= line {
			o = next
		}
	}
	if o.isConverted {
		return o.name, o.line
	}
	return o.name, o.line + max(line, 1) - o.textLine
}

// otherLine matches a reference to another line in an error message of package schema.
var otherLine = regexp.MustCompile(`\b(on|from) line \d+`)

// errorAt returns an Error for a position in s.Text. It converts that position, and line numbers
// within the message, to positions in the original files.
func (s Schema) errorAt(line, column int, text string) *Error {
	e := &Error{Column: column}
	e.Name, e.Line = s.locate(line)
	if s.origins[0].isConverted {
		e.Column = 0
	}
	e.Text = otherLine.ReplaceAllStringFunc(text, func(reference string) string {
		words := strings.Fields(reference)
		other, _ := strconv.Atoi(words[2])
		name, other := s.locate(other)
		reference = fmt.Sprintf("%s line %d", words[0], other)
		if name != e.Name {
			reference += " of " + name
		}
		return reference
	})
	return e
}

// Errors converts an error that package schema has returned for s.Text to errors with positions in
// the original files.
func (s Schema) Errors(err error) (errs Errors) {
	var list schema.Errors
	if !errors.As(err, &list) {
		return Errors{s.errorAt(1, 0, err.Error())}
	}
	for _, m := range list {
		// Format the message without its position, which refers to s.Text.
		bare := *m
		bare.Line, bare.Column = 0, 0
		e := s.errorAt(m.Line, m.Column, bare.Error())
		if m.Expected != "" {
			// Append the hint to Expected, in the same format as in the error message.
			e.Found = m.Word
			e.Expected = (&schema.Error{Message: m.Expected, Hint: m.Hint}).Error()
		}
		errs = append(errs, e)
	}
	return slices.CompactFunc(errs, func(a, b *Error) bool { return *a == *b })
}

// Check parses and validates the schema.
func (s Schema) Check() (parsed *schema.Schema, warnings, errs Errors) { return s.check(pace.Never) }

// check implements Check. If pause fails, the results are meaningless.
func (s Schema) check(pause schema.Pauser) (parsed *schema.Schema, warnings, errs Errors) {
	parsed, err := pause.Parse(s.Text, schema.MaxSourceLen)
	var found []schema.Warning
	if err == nil {
		found, err = pause.Validate(parsed)
	}
	if err != nil {
		return nil, nil, s.Errors(err)
	}
	for _, w := range found {
		warnings = append(warnings, s.errorAt(w.Pos.Line, w.Pos.Column, "warning: "+w.Text()))
	}
	return parsed, warnings, nil
}

// resolveImports combines a schema that has "use import" with the files that it imports. The new
// text begins with the "use" flags of all files. Each file then follows once, after the files that
// it imports. Paths are relative to the importing file.
//
// The error is an *Error. If s itself has a syntax error, resolveImports does nothing and leaves it
// to Check to report.
func (s *Schema) resolveImports(d directory) error {
	if !schema.UsesImports(s.Text) {
		return nil
	}

	r := &importResolver{directory: d, isDone: map[string]bool{}}
	if err := r.add(*s); err != nil {
		if len(r.isDone) == 0 {
			// The syntax error is in s itself, so leave it to Check.
			return nil
		}
		return err
	}

	slices.Sort(r.flags)
	var text strings.Builder
	text.WriteString(strings.Join(r.flags, ""))
	textLine := 1 + len(r.flags)
	for _, f := range r.files {
		s.origins = append(s.origins, origin{textLine: textLine, name: f.origins[0].name, line: f.origins[0].line})
		text.WriteString(f.Text + "\n")
		textLine += strings.Count(f.Text, "\n") + 1
	}
	s.Text = text.String()
	return nil
}

// These constants limit the files that one schema imports. The limits are needed because symbolic links to
// directories can give a single file millions of names.
const (
	maxSchemaFiles = 10_000
	// maxImportedBytes limits the total size of the imported files. It exceeds schema.MaxSourceLen because
	// "use" and "import" lines do not count toward the size of the combined schema.
	maxImportedBytes = 4 * schema.MaxSourceLen
)

// An importResolver collects a schema and all files that it imports, directly or not.
type importResolver struct {
	directory directory

	// flags holds the distinct "use" lines of all files, except "use import".
	flags []string

	// files holds the text of each file without its "use" and "import" lines.
	files []Schema

	// isDone has an entry for each visited file. The value is false while the file's imports are being
	// resolved, so encountering a false entry indicates an import cycle.
	isDone map[string]bool

	importedBytes int
}

// add adds the files that s imports, and then s itself.
func (r *importResolver) add(s Schema) *Error {
	parsed, rest, err := schema.CutDirectives(s.Text)
	if err != nil {
		return s.Errors(err)[0]
	}
	name := filepath.Clean(s.origins[0].name)
	r.isDone[name] = false

	for _, u := range parsed.Uses {
		if line := "use " + u.Flag + "\n"; u.Flag != "import" && !slices.Contains(r.flags, line) {
			r.flags = append(r.flags, line)
		}
	}

	for _, i := range parsed.Imports {
		fail := func(problem any) *Error {
			return s.errorAt(i.Pos.Line, i.Pos.Column, fmt.Sprintf("import %q: %v", i.Path, problem))
		}

		isDone, isKnown := r.isDone[resolve(name, i.Path)]
		if isDone {
			continue
		}
		if isKnown {
			return fail("the files import each other")
		}
		if len(r.isDone) == maxSchemaFiles {
			return fail(fmt.Sprintf("the schema has more than %d files", maxSchemaFiles))
		}

		next, data, err := r.directory.read(name, i.Path)
		if err != nil {
			return fail(err)
		}
		r.importedBytes += len(data)
		if r.importedBytes > maxImportedBytes {
			return fail(fmt.Sprintf("the imported files are too large; the limit for a schema is %d bytes", schema.MaxSourceLen))
		}

		if err := r.add(NewSchema(next, string(data), 1)); err != nil {
			return err
		}
	}
	r.isDone[name] = true

	// CutDirectives has blanked out the directives. Trim the spaces that they have left behind.
	lines := strings.Split(rest, "\n")
	source := strings.Split(s.Text, "\n")
	for i := range lines {
		if lines[i] != source[i] {
			lines[i] = strings.TrimRight(lines[i], " \r")
		}
	}
	r.files = append(r.files, Schema{Text: strings.TrimSuffix(strings.Join(lines, "\n"), "\n"), origins: s.origins})
	return nil
}
