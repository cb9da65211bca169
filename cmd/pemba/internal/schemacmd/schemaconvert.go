package schemacmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
	"github.com/openfga/language/pkg/go/transformer"
	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/api/openfga/model"
	"github.com/pemba-authz/pemba/internal/validationfile"
	"github.com/pemba-authz/pemba/schema"
)

func newSchemaConvertCommand(stdio *cli.IO) *cobra.Command {
	return &cobra.Command{
		Use:   "convert FILE",
		Short: "Print an OpenFGA model as a schema, without a server",
		Long: `Print the schema of an OpenFGA model, the same that a store has for it. The file is a model
in OpenFGA's language (*.fga), a list of modules (fga.mod) or a model in JSON; "-" is standard
input. A model that OpenFGA's rules refuse is an error.`,
		Example: `  pemba schema convert model.fga
  pemba schema convert fga.mod > schema.zed`,
		Args: cli.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			data, err := stdio.ReadFile(args[0])
			if err != nil {
				return err
			}
			text, invalid := modelText(args[0], data, 1)
			if invalid != nil {
				return invalid
			}
			return cli.PrintText(stdio.Out, text)
		},
	}
}

// modelText converts an OpenFGA model to a valid schema. It is a validationfile.ModelReader.
func modelText(name string, data []byte, firstLine int) (string, *validationfile.Error) {
	m, err := parseModel(name, data)
	var text string
	if err == nil {
		text, err = model.Text(m)
	}
	if err == nil {
		err = validateModelText(text)
	}
	if err != nil {
		return "", modelError(name, firstLine, err)
	}
	return text, nil
}

// validateModelText validates the schema that a model was converted to, and compiles its caveats. It
// removes the line from an error, because that is a line of the schema and not of the user's model.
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
func parseModel(name string, data []byte) (m *openfgav1.AuthorizationModel, err error) {
	defer func() {
		// OpenFGA's parser continues after a syntax error, and can then panic on the missing parts.
		if p := recover(); p != nil {
			err = errors.New("the model has a syntax error")
		}
	}()
	switch {
	case filepath.Ext(name) == ".mod":
		return parseModules(name, data)
	case filepath.Ext(name) == ".json" || bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")):
		return transformer.LoadJSONStringToProto(string(data))
	}
	return transformer.TransformDSLToProto(string(data))
}

// parseModules reads the modules that an fga.mod file lists, and combines them into one model.
func parseModules(name string, data []byte) (*openfgav1.AuthorizationModel, error) {
	list, err := transformer.TransformModFile(string(data))
	if err != nil {
		return nil, err
	}
	var modules []transformer.ModuleFile
	for _, file := range list.Contents.Value {
		path := filepath.Join(filepath.Dir(name), file.Value)
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, &validationfile.Error{Name: name, Line: file.Line + 1, Text: err.Error()}
		}
		// Parse each module alone first. A syntax error from combining them would not name its file.
		if _, _, err := transformer.TransformModularDSLToProto(string(text)); err != nil {
			return nil, modelError(path, 1, err)
		}
		modules = append(modules, transformer.ModuleFile{Name: file.Value, Contents: string(text)})
	}
	m, err := transformer.TransformModuleFilesToModel(modules, list.Schema.Value)
	if e := new(transformer.ModuleTransformationSingleError); errors.As(err, &e) && e.File != "" {
		return nil, modelError(filepath.Join(filepath.Dir(name), e.File), 1, e)
	}
	return m, err
}

// modelPosition matches the first error in a message of package transformer, which counts lines and
// columns from 0.
var modelPosition = regexp.MustCompile(`error at line=(\d+), column=(\d+): (.*)`)

// modelError converts an error about a model to one with a position in the named file. The model begins
// at line firstLine of that file.
func modelError(name string, firstLine int, err error) *validationfile.Error {
	if e := new(validationfile.Error); errors.As(err, &e) {
		return e
	}
	m := modelPosition.FindStringSubmatch(err.Error())
	if m == nil {
		return &validationfile.Error{Name: name, Line: firstLine, Text: fmt.Sprint("invalid model: ", err)}
	}
	line, _ := strconv.Atoi(m[1])
	column, _ := strconv.Atoi(m[2])
	return &validationfile.Error{Name: name, Line: firstLine + line, Column: column + 1, Text: m[3]}
}
