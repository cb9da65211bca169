package opscmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/schema"
)

// notInConfig lists the node flags that cannot be set in a configuration file.
var notInConfig = map[string]bool{"config": true, "help": true}

// maxConfigBytes is the maximum size of a configuration file.
const maxConfigBytes = 1 << 20

// flagSources maps the name of a flag to the source of its value, which is "--FLAG", "$VARIABLE" or
// "FILE:LINE". Flags that have their default value are absent.
type flagSources map[string]string

func (s flagSources) isSet(flag string) bool { return s[flag] != "" }

// addConfig adds the --config flag to cmd. It must be called after all other flags have been added. The
// command line overrides environment variables, which override the file. Before the command runs, the given
// map is filled in with the origin of each flag's value.
func addConfig(cmd *cobra.Command, sources flagSources) {
	var file string
	cmd.Flags().StringVar(&file, "config", "", "read flags from this YAML `FILE`, for example \"data-dir: /var/lib/pemba\"; flags and variables override it")
	cli.FromEnv(cmd, "config")
	cli.StrictFlags(cmd.Flags())
	previousPreRun := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := previousPreRun(cmd, args); err != nil {
			return err
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Changed {
				sources[f.Name] = "--" + f.Name
				return
			}
			name := cli.EnvName(f.Name)
			// An invalid variable would already have failed in previousPreRun, so the error can be ignored.
			if value, _ := cli.LookupEnv(name); value != "" {
				sources[f.Name] = "$" + name
			}
		})
		if file == "" {
			return nil
		}
		return applyConfig(cmd.Flags(), sources, file)
	}
}

// applyConfig sets flags from a configuration file. Flags that are already set keep their values. Every
// setting in the file is validated, even if it is overridden or does not apply to this command.
func applyConfig(flags *pflag.FlagSet, sources flagSources, file string) error {
	data, err := system.ReadFile(file)
	if err != nil {
		return fmt.Errorf("--config: %w", err)
	}
	settings, err := parseConfig(file, data)
	if err != nil {
		return err
	}
	// Validate each setting against a scratch command that has all node flags.
	known := &cobra.Command{}
	addNodeFlags(known)
	for _, s := range settings {
		if err := s.set(known.Flags()); err != nil {
			return err
		}
		f := flags.Lookup(s.name)
		if f == nil || sources.isSet(f.Name) {
			continue
		}
		if err := s.set(flags); err != nil {
			return err
		}
		sources[f.Name] = s.location
	}
	return nil
}

// A setting is one key of a configuration file with its value.
type setting struct {
	// name is the name of a flag.
	name string
	// location is FILE:LINE.
	location string
	value    *yaml.Node
}

// yamlLine matches the prefix of an error of the YAML parser, and captures its line number.
var yamlLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// parseConfig parses a configuration file, which is a YAML mapping. It does not check that the keys are
// flags.
func parseConfig(file string, data []byte) ([]setting, error) {
	if len(data) > maxConfigBytes {
		return nil, fmt.Errorf("%s has %d bytes, the limit is %d", file, len(data), maxConfigBytes)
	}

	documents := yaml.NewDecoder(bytes.NewReader(data))
	var root, second yaml.Node
	err := documents.Decode(&root)
	if errors.Is(err, io.EOF) {
		// The file is empty or has only comments.
		return nil, nil
	}
	if err != nil {
		line := "1"
		if m := yamlLine.FindStringSubmatch(err.Error()); m != nil && m[1] != "" {
			line = m[1]
		}
		return nil, fmt.Errorf("%s:%s: not YAML: %s", file, line, yamlLine.ReplaceAllString(err.Error(), ""))
	}

	if err := documents.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: there is more than one YAML document", file)
	}
	top := root.Content[0]
	if top.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: expected lines such as \"data-dir: /var/lib/pemba\"", file, top.Line)
	}

	var settings []setting
	lines := map[string]int{}
	// The content of a mapping alternates between keys and values.
	for i := 0; i < len(top.Content); i += 2 {
		key, value := top.Content[i], top.Content[i+1]
		if first := lines[key.Value]; first > 0 {
			return nil, fmt.Errorf("%s:%d: %s is already set in line %d", file, key.Line, key.Value, first)
		}
		lines[key.Value] = key.Line
		settings = append(settings, setting{name: key.Value, location: fmt.Sprintf("%s:%d", file, key.Line), value: value})
	}
	return settings, nil
}

// set applies the setting to the flag with the same name. Values use the command-line syntax. A list flag
// also accepts a YAML list.
func (s *setting) set(flags *pflag.FlagSet) error {
	f := flags.Lookup(s.name)
	if f == nil || notInConfig[s.name] {
		return s.unknownKeyError(flags)
	}

	_, isList := cli.ListOf(f)
	switch {
	case s.value.Kind == yaml.ScalarNode && s.value.Tag == "!!null":
		return fmt.Errorf("%s: %s has no value; delete the line to use the default", s.location, s.name)
	case s.value.Kind == yaml.ScalarNode:
		if err := f.Value.Set(s.value.Value); err != nil {
			return fmt.Errorf("%s: %s: %q: %s", s.location, s.name, s.value.Value, cli.ValueErrorText(f, err))
		}
		return nil
	case s.value.Kind != yaml.SequenceNode || !isList:
		if isList {
			return fmt.Errorf("%s: %s: expected a single value or a list", s.location, s.name)
		}
		return fmt.Errorf("%s: %s: expected a single value", s.location, s.name)
	}

	var values []string
	for _, item := range s.value.Content {
		if item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
			return fmt.Errorf("%s: %s: expected a list of single values", s.location, s.name)
		}
		values = append(values, item.Value)
	}
	if err := f.Value.(*cli.StrictValue).Replace(values); err != nil {
		return fmt.Errorf("%s: %s: %s", s.location, s.name, cli.ValueErrorText(f, err))
	}
	return nil
}

// unknownKeyError returns the error for a key that is not a flag. It suggests a flag with a similar name.
func (s *setting) unknownKeyError(flags *pflag.FlagSet) error {
	var names []string
	flags.VisitAll(func(f *pflag.Flag) {
		if !notInConfig[f.Name] {
			names = append(names, f.Name)
		}
	})
	fix := "\"pemba serve --help\" lists the flags"
	if near := schema.DidYouMean(s.name, names); near != "" {
		fix = near
	}
	return fmt.Errorf("%s: unknown key %s; %s", s.location, schema.QuoteWord(s.name), fix)
}
