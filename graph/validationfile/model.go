package validationfile

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
	"github.com/openfga/language/pkg/go/transformer"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/openfga"
)

// setModel converts an OpenFGA model to a valid schema, and makes it the schema of f. The model begins at
// line firstLine of the named file. The error is an *Error.
func (f *File) setModel(name string, data []byte, firstLine int) error {
	m, err := f.parseModel(name, data)
	var text string
	if err == nil {
		text, err = openfga.Text(m)
	}
	if err == nil {
		err = validateModelText(text)
	}
	if err == nil {
		m.Id = ""
		f.Model, err = proto.MarshalOptions{Deterministic: true}.Marshal(m)
	}
	if err != nil {
		return modelError(name, firstLine, err)
	}

	f.Schema = Schema{Text: text, origins: []origin{{textLine: 1, name: name, line: firstLine, isConverted: true}}}
	return nil
}

// validateModelText validates the schema text generated from a model, and compiles its caveats. Errors have
// no line number, because it would refer to the generated text rather than to the user's model.
func validateModelText(text string) error {
	parsed, err := schema.Parse(text)
	if err == nil {
		_, err = schema.Validate(parsed)
	}
	for i := 0; err == nil && i < len(parsed.Caveats); i++ {
		_, err = schema.CompileCaveat(parsed.Caveats[i])
	}
	if e := new(schema.Error); errors.As(err, &e) {
		e.Line = 0
		return e
	}
	return err
}

// parseModel parses an OpenFGA model, which may be in OpenFGA's language, in JSON, or a list of modules.
func (f *File) parseModel(name string, data []byte) (m *openfgav1.AuthorizationModel, err error) {
	defer func() {
		// OpenFGA's parser continues after a syntax error, and can then panic on the missing parts.
		if p := recover(); p != nil {
			err = errors.New("the model has a syntax error")
		}
	}()
	switch format := recognize(name, inMemory(data)); {
	case format.syntax == moduleList:
		return f.parseModules(name, data)
	case format.syntax == jsonModel || strings.HasPrefix(firstLine(inMemory(data)), "{"):
		return parseJSONModel(data)
	}
	return transformer.TransformDSLToProto(string(data))
}

// parseJSONModel parses a model in JSON. Unlike OpenFGA's parser, it rejects unknown keys, because ignoring a
// misspelled "condition" would grant access without that condition.
func parseJSONModel(data []byte) (*openfgav1.AuthorizationModel, error) {
	m := &openfgav1.AuthorizationModel{}
	return m, protojson.Unmarshal(data, m)
}

// parseModules reads the modules that an fga.mod file lists, and combines them into one model.
func (f *File) parseModules(name string, data []byte) (*openfgav1.AuthorizationModel, error) {
	// OpenFGA's parser would silently ignore unknown keys and additional YAML documents.
	if invalid := decodeStrictly(name, data, &struct{ Schema, Contents any }{}); invalid != nil {
		return nil, invalid
	}
	list, err := transformer.TransformModFile(string(data))
	if err != nil {
		return nil, err
	}

	var modules []transformer.ModuleFile
	for _, file := range list.Contents.Value {
		path, text, err := f.files.read(name, file.Value)
		if err != nil {
			return nil, &Error{Name: name, Line: file.Line + 1, Text: fmt.Sprintf("read module %s: %v", file.Value, err)}
		}
		// Parse each module alone first. A syntax error from combining them would not name its file.
		if _, _, err := transformer.TransformModularDSLToProto(string(text)); err != nil {
			return nil, modelError(path, 1, err)
		}
		modules = append(modules, transformer.ModuleFile{Name: file.Value, Contents: string(text)})
	}

	m, err := transformer.TransformModuleFilesToModel(modules, list.Schema.Value)
	if e := new(transformer.ModuleTransformationSingleError); errors.As(err, &e) && e.File != "" {
		return nil, modelError(resolve(name, e.File), 1, e)
	}
	return m, err
}

// modelPosition extracts the first error from a message of package transformer. Its lines and columns count
// from 0.
var modelPosition = regexp.MustCompile(`error at line=(\d+), column=(\d+): (.*)`)

// modelError converts an error about a model to one with a position in the named file. The model begins
// at line firstLine of that file.
func modelError(name string, firstLine int, err error) *Error {
	if e := new(Error); errors.As(err, &e) {
		return e
	}
	m := modelPosition.FindStringSubmatch(err.Error())
	if m == nil {
		return &Error{Name: name, Line: firstLine, Text: fmt.Sprint("invalid model: ", err)}
	}
	line, _ := strconv.Atoi(m[1])
	column, _ := strconv.Atoi(m[2])
	return &Error{Name: name, Line: firstLine + line, Column: column + 1, Text: m[3]}
}
