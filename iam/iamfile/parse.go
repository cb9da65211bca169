package iamfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/pemba-authz/pemba/iam"
)

// maxFileBytes is the size of the largest file that Parse accepts.
const maxFileBytes = 16 << 20

// Parse parses the content of a file, which may have several YAML documents. It returns the declarations and
// all errors that it finds. name is used only to report positions.
func Parse(name string, data []byte) ([]*Declaration, []Error) {
	p := parser{file: name}
	if len(data) > maxFileBytes {
		p.errorAt(1, "the file has %d bytes, the limit is %d; divide it", len(data), maxFileBytes)
		return nil, p.errs
	}
	var all []*Declaration
	documents := yaml.NewDecoder(bytes.NewReader(data))
	for {
		var root yaml.Node
		err := documents.Decode(&root)
		if errors.Is(err, io.EOF) {
			return all, p.errs
		}
		if err != nil {
			p.syntaxError(err)
			return nil, p.errs
		}
		all = append(all, p.document(root.Content[0])...)
	}
}

// A parser converts YAML nodes to declarations. Its methods record errors in errs and continue.
type parser struct {
	file string
	errs []Error
}

func (p *parser) errorAt(line int, format string, args ...any) {
	p.errs = append(p.errs, Error{Position{p.file, line}, fmt.Sprintf(format, args...)})
}

// yamlLine matches the prefix of the YAML library's error messages, and captures the line number.
var yamlLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// syntaxError records an error from the YAML library, taking the line number from its message.
func (p *parser) syntaxError(err error) {
	text := err.Error()
	line := 1
	if m := yamlLine.FindStringSubmatch(text); m != nil {
		text = text[len(m[0]):]
		if n, err := strconv.Atoi(m[1]); err == nil {
			line = n
		}
	}
	p.errorAt(line, "not YAML: %s", text)
}

// document parses the top-level sections of one YAML document.
func (p *parser) document(n *yaml.Node) []*Declaration {
	var all []*Declaration
	p.keys(n, func(key, value *yaml.Node) {
		if key.Value == Service.Section {
			all = append(all, p.section(Service, 1, value)...)
			return
		}
		level := slices.IndexFunc(levels, func(k *Kind) bool { return k.Section == key.Value })
		if level < 0 {
			p.errorAt(key.Line, "unknown field %q; a file begins with organizations, clouds, folders or services", key.Value)
			return
		}
		all = append(all, p.section(levels[level], level+1, value)...)
	})
	return all
}

// keys calls visit for each entry of the mapping n. It records an error if n is not a mapping, and
// for each duplicate key. A null value counts as an empty mapping.
func (p *parser) keys(n *yaml.Node, visit func(key, value *yaml.Node)) {
	if n.Tag == "!!null" {
		return
	}
	if n.Kind != yaml.MappingNode {
		p.errorAt(n.Line, "expected names or fields here, each followed by a colon%s", aliasHint(n))
		return
	}
	seen := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i]
		if first, ok := seen[key.Value]; ok {
			p.errorAt(key.Line, "duplicate name %q; the first is in line %d", key.Value, first)
			continue
		}
		seen[key.Value] = key.Line
		visit(key, n.Content[i+1])
	}
}

// aliasHint returns a suffix for an error message if n is a YAML alias, and otherwise "".
func aliasHint(n *yaml.Node) string {
	if n.Kind == yaml.AliasNode {
		return "; aliases are not supported"
	}
	return ""
}

// section parses the declarations of one kind. Each name must be a path with the given number of parts.
func (p *parser) section(k *Kind, parts int, n *yaml.Node) []*Declaration {
	// The result is never nil, because an empty section differs from an absent one.
	all := []*Declaration{}
	if k.IsList {
		for _, m := range p.list(n) {
			if p.checkName(k, m.Text, m.Line) {
				all = append(all, &Declaration{Kind: k, Position: m.Position, Path: []string{m.Text}})
			}
		}
		return all
	}

	p.keys(n, func(key, value *yaml.Node) {
		d := &Declaration{
			Kind:     k,
			Position: Position{p.file, key.Line},
			Path:     strings.Split(key.Value, "/"),
			Fields:   Fields{},
			Children: map[*Kind][]*Declaration{},
		}

		if len(d.Path) != parts {
			forms := []string{"NAME", "ORGANIZATION/NAME", "ORGANIZATION/CLOUD/NAME"}
			p.errorAt(key.Line, "%q: write the name of the %s here as %s", key.Value, k.Noun, forms[parts-1])
			return
		}
		for i, name := range d.Path {
			partKind := k
			if parts > 1 {
				partKind = levels[i]
			}
			if !p.checkName(partKind, name, key.Line) {
				return
			}
		}

		p.keys(value, func(key, value *yaml.Node) { p.field(d, key, value) })
		p.checkFields(d)
		all = append(all, d)
	})
	return all
}

// checkName reports whether name is valid for the kind. If not, it records an error.
func (p *parser) checkName(k *Kind, name string, line int) bool {
	if Service.contains(k) {
		// Package catalog checks these names when the plan is made.
		return true
	}
	// A kind without a Resource is either a role or a user. Users are handled below.
	kind := cmp.Or(k.Resource, iam.RoleKind)
	if k.IsList {
		// Users are named by logins, for which CheckName expects an empty kind.
		kind = ""
	}
	err := iam.CheckName(kind, name)
	if err != nil {
		p.errorAt(line, "%s %q: %v", k.Noun, name, err)
	}
	return err == nil
}

// field parses one key of a declaration, which may be a field or a nested section.
func (p *parser) field(declaration *Declaration, key, value *yaml.Node) {
	// Reject a null value instead of treating it as empty, because it often comes from an unset template
	// variable.
	if value.Tag == "!!null" && slices.Contains(declaration.Kind.fieldNames(), key.Value) {
		p.errorAt(key.Line, `%s has no value; give one, write "", [] or {} to empty it, or delete the line to leave it as it is`, key.Value)
		return
	}

	if f, ok := declaration.Kind.field(key.Value); ok {
		p.value(declaration, f, value)
		return
	}
	for _, child := range declaration.Kind.Children {
		if child.Section == key.Value {
			declaration.Children[child] = p.section(child, 1, value)
			return
		}
	}

	switch {
	case key.Value == "members" && declaration.Kind == Group:
		declaration.Members = p.list(value)
	case key.Value == "group_mapping" && declaration.Kind == Federation:
		declaration.GroupMapping = p.groupMapping(value)
	case key.Value == "group_mapping_disabled" && declaration.Kind == Federation:
		disabled := p.boolean(key.Value, value)
		declaration.MappingDisabled = &disabled
	case key.Value == "federated_credentials" && declaration.Kind == Account:
		declaration.Credentials = p.list(value)
	case key.Value == "bindings" && declaration.Kind.HasBindings:
		p.keys(value, func(role, subjects *yaml.Node) {
			for _, m := range p.list(subjects) {
				subject, expiresAt, err := CutExpiry(m.Text)
				if err != nil {
					p.errorAt(m.Line, "%v", err)
				}
				declaration.Bindings = append(declaration.Bindings,
					Binding{Reference{role.Value, Position{p.file, role.Line}}, Reference{subject, m.Position}, expiresAt})
			}
		})
	case key.Value == "authoritative_roles" && declaration.Kind.HasBindings:
		declaration.AllAuthoritative = value.Kind == yaml.ScalarNode && value.Value == "all"
		if !declaration.AllAuthoritative {
			declaration.Authoritative = p.list(value)
		}
	default:
		p.errorAt(key.Line, "unknown field %q; use %s", key.Value, strings.Join(declaration.Kind.fieldNames(), ", "))
	}
}

// fieldNames returns all keys that a declaration of the kind may have.
func (k *Kind) fieldNames() []string {
	var names []string
	for _, f := range k.Fields {
		names = append(names, f.Name)
	}
	for _, child := range k.Children {
		names = append(names, child.Section)
	}
	switch k {
	case Group:
		names = append(names, "members")
	case Federation:
		names = append(names, "group_mapping", "group_mapping_disabled")
	case Account:
		names = append(names, "federated_credentials")
	}
	if k.HasBindings {
		names = append(names, "bindings", "authoritative_roles")
	}
	return names
}

// value parses n as the value of the field f, and stores it in d.
func (p *parser) value(d *Declaration, f Field, n *yaml.Node) {
	switch f.Empty.(type) {
	case string:
		if text, ok := p.text(n); ok {
			d.Fields[f.Name] = text
		}
	case bool:
		d.Fields[f.Name] = p.boolean(f.Name, n)
	case []string:
		list := []string{}
		for _, m := range p.list(n) {
			list = append(list, m.Text)
		}
		d.Fields[f.Name] = list
	case map[string]string:
		values := map[string]string{}
		p.keys(n, func(key, value *yaml.Node) { values[key.Value], _ = p.text(value) })
		d.Fields[f.Name] = values
	}
}

func (p *parser) boolean(field string, n *yaml.Node) bool {
	value, err := strconv.ParseBool(n.Value)
	if err != nil {
		p.errorAt(n.Line, "%s: expected true or false", field)
	}
	return value
}

// text parses a scalar. A null value counts as the empty string.
func (p *parser) text(n *yaml.Node) (text string, ok bool) {
	if n.Kind != yaml.ScalarNode {
		p.errorAt(n.Line, "expected text here%s", aliasHint(n))
		return "", false
	}
	if n.Tag == "!!null" {
		return "", true
	}
	return n.Value, true
}

// list parses a list of strings. It records an error for each empty or duplicate item.
func (p *parser) list(n *yaml.Node) []Reference {
	// The result is never nil, because an empty list differs from an absent one.
	out := []Reference{}
	if n.Tag == "!!null" {
		return out
	}
	if n.Kind != yaml.SequenceNode {
		p.errorAt(n.Line, "expected a list here, for example [a, b]%s", aliasHint(n))
		return out
	}
	seen := map[string]bool{}
	for _, item := range n.Content {
		text, ok := p.text(item)
		switch {
		case !ok:
			// p.text has recorded the error.
		case text == "":
			p.errorAt(item.Line, "an item of the list is empty")
		case seen[text]:
			p.errorAt(item.Line, "duplicate %q", text)
		default:
			out = append(out, Reference{text, Position{p.file, item.Line}})
		}
		seen[text] = true
	}
	return out
}

// checkFields records errors for values that the server would reject. It also normalizes durations and times,
// so that they can be compared with the server's values.
func (p *parser) checkFields(d *Declaration) {
	text, _ := d.Fields["description"].(string)
	labels, _ := d.Fields["labels"].(map[string]string)
	if err := iam.CheckAbout(text, labels); err != nil {
		p.errorAt(d.Line, "%s %s: %v", d.Kind.Noun, d.Name(), err)
	}

	limits, _ := d.Fields["quotas"].(map[string]string)
	for _, id := range sortedKeys(limits) {
		var limit *int64
		if n, err := strconv.ParseInt(limits[id], 10, 64); err == nil {
			limit = &n
		} else if limits[id] != NoLimit {
			p.errorAt(d.Line, "%s %s: quota %s: expected a number or %s, not %q", d.Kind.Noun, d.Name(), id, NoLimit, limits[id])
		}
		if err := iam.CheckQuota(d.Kind.Resource, id, limit); err != nil {
			p.errorAt(d.Line, "%s %s: quota %s: %v", d.Kind.Noun, d.Name(), id, err)
		}
	}

	if text, _ := d.Fields["max_login_age"].(string); text != "" {
		age, err := time.ParseDuration(text)
		if err != nil || age < 10*time.Minute || age > 12*time.Hour {
			p.errorAt(d.Line, "%s %s: max_login_age %q: expected a duration from 10m to 12h", d.Kind.Noun, d.Name(), text)
		}
		d.Fields["max_login_age"] = age.String()
	}

	if expiry, given := d.Fields["expires_at"].(string); expiry == "never" {
		d.Fields["expires_at"] = ""
	} else if given {
		if t, err := time.Parse(time.RFC3339, expiry); err != nil {
			p.errorAt(d.Line, "%s %s: expires_at %q: expected never or a time, for example 2030-01-31T00:00:00Z", d.Kind.Noun, d.Name(), expiry)
		} else {
			d.Fields["expires_at"] = t.UTC().Format(time.RFC3339)
		}
	}
}
