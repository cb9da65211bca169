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

// notInConfig are the flags of a node that a configuration file cannot set.
var notInConfig = map[string]bool{"config": true, "help": true}

// maxConfig bounds a configuration file, in bytes.
const maxConfig = 1 << 20

// flagSources says where the value of each flag comes from, by the name of the flag: "--FLAG", "$VARIABLE"
// or "FILE:LINE". Flags with their default value are absent.
type flagSources map[string]string

func (o flagSources) has(flag string) bool { return o[flag] != "" }

// addConfig adds --config to a command with flags of a node. A flag overrides its variable, and a
// variable overrides the file. It must be added after all other flags. from is filled before the
// command runs.
func addConfig(cmd *cobra.Command, from flagSources) {
	var file string
	cmd.Flags().StringVar(&file, "config", "", "read flags from this YAML `FILE`, for example \"data-dir: /var/lib/pemba\"; flags and variables override it")
	cli.FromEnv(cmd, "config")
	cli.StrictFlags(cmd.Flags())
	before := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := before(cmd, args); err != nil {
			return err
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Changed {
				from[f.Name] = "--" + f.Name
				return
			}
			// The call of before has already returned any error of the variable.
			name := cli.EnvName(f.Name)
			if value, _ := cli.LookupEnv(name); value != "" {
				from[f.Name] = "$" + name
			}
		})
		if file == "" {
			return nil
		}
		return applyConfig(cmd.Flags(), from, file)
	}
}

// applyConfig sets the flags that a file names, unless they come from elsewhere. The whole file
// must be valid, also where it is overridden or the command lacks a flag.
func applyConfig(flags *pflag.FlagSet, from flagSources, file string) error {
	data, err := system.ReadFile(file)
	if err != nil {
		return fmt.Errorf("--config: %w", err)
	}
	settings, err := parseConfig(file, data)
	if err != nil {
		return err
	}
	known := &cobra.Command{}
	addNodeFlags(known)
	for _, s := range settings {
		if err := s.set(known.Flags()); err != nil {
			return err
		}
		f := flags.Lookup(s.name)
		if f == nil || from.has(f.Name) {
			continue
		}
		if err := s.set(flags); err != nil {
			return err
		}
		from[f.Name] = s.location
	}
	return nil
}

// A setting is a line of a configuration file.
type setting struct {
	name     string // of a flag
	location string // FILE:LINE
	value    *yaml.Node
}

var yamlLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// parseConfig reads a YAML mapping. Its keys are not checked yet.
func parseConfig(file string, data []byte) ([]setting, error) {
	if len(data) > maxConfig {
		return nil, fmt.Errorf("%s has %d bytes, the limit is %d", file, len(data), maxConfig)
	}
	documents := yaml.NewDecoder(bytes.NewReader(data))
	var root, second yaml.Node
	err := documents.Decode(&root)
	if errors.Is(err, io.EOF) {
		return nil, nil // only comments
	}
	if err == nil {
		if err := documents.Decode(&second); !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("%s: there is more than one YAML document", file)
		}
	}
	if err != nil {
		line := "1"
		if m := yamlLine.FindStringSubmatch(err.Error()); m != nil && m[1] != "" {
			line = m[1]
		}
		return nil, fmt.Errorf("%s:%s: not YAML: %s", file, line, yamlLine.ReplaceAllString(err.Error(), ""))
	}
	top := root.Content[0]
	if top.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("%s:%d: expected lines such as \"data-dir: /var/lib/pemba\"", file, top.Line)
	}
	var settings []setting
	lines := map[string]int{}
	for i := 0; i < len(top.Content); i += 2 {
		key, value := top.Content[i], top.Content[i+1]
		if first := lines[key.Value]; first > 0 {
			return nil, fmt.Errorf("%s:%d: %s is already set in line %d", file, key.Line, key.Value, first)
		}
		lines[key.Value] = key.Line
		settings = append(settings, setting{key.Value, fmt.Sprintf("%s:%d", file, key.Line), value})
	}
	return settings, nil
}

// set gives a flag the value of s. Values have the form that the flag has on the command line;
// lists can also be YAML lists.
func (s *setting) set(flags *pflag.FlagSet) error {
	f := flags.Lookup(s.name)
	if f == nil || notInConfig[s.name] {
		return s.unknown(flags)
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
		return fmt.Errorf("%s: %s: expected a single value%s", s.location, s.name, map[bool]string{true: " or a list"}[isList])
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

func (s *setting) unknown(flags *pflag.FlagSet) error {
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
