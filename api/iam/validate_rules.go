package iam

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/yandex-cloud/go-genproto/yandex/cloud"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// rules holds the validation constraints on the fields of a message type. They are read from the field
// options in Yandex Cloud's .proto files, so they match the published API exactly.
type rules struct {
	fields []*fieldRules
	// oneofs lists the oneof groups in which a field must be set.
	oneofs []protoreflect.OneofDescriptor
	// mask is the field update_mask, or nil if the message has no such field.
	mask protoreflect.FieldDescriptor
	// masked holds the names of the fields that the update mask may list.
	masked map[string]bool
}

// fieldRules holds the constraints on one field. A nil constraint allows everything. If the field is a list
// or a map, constraints on values apply to each element.
type fieldRules struct {
	field    protoreflect.FieldDescriptor
	required bool
	// pattern must match the whole of a string.
	pattern *pattern
	// length limits the number of characters in a string.
	length *span
	// value is the allowed range for a number. It also applies to timestamps and durations, in seconds.
	value *span
	// size limits the number of elements in a list or a map.
	size *span
	// unique forbids duplicates in a list.
	unique bool
	// key holds the constraints on the keys of a map.
	key *fieldRules
	// message holds the constraints on a nested message.
	message *rules
}

const maskName = "update_mask"

// rulesOf reads the constraints of a message type from its options. It panics on an option that it does not
// understand. This happens at startup, so any test that starts the services catches it.
func rulesOf(m protoreflect.MessageDescriptor) *rules {
	return compileRules(m, map[protoreflect.FullName]*rules{})
}

// compileRules returns the rules for m. The map records the types already visited, which prevents infinite
// recursion.
func compileRules(m protoreflect.MessageDescriptor, known map[protoreflect.FullName]*rules) *rules {
	if r, ok := known[m.FullName()]; ok {
		return r
	}
	r := &rules{}
	known[m.FullName()] = r
	for i := range m.Oneofs().Len() {
		if o := m.Oneofs().Get(i); extension[bool](o.Options(), cloud.E_ExactlyOne) {
			r.oneofs = append(r.oneofs, o)
		}
	}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if f.Name() == maskName {
			r.mask = f
			continue
		}
		r.fields = append(r.fields, compileField(f, known))
	}
	if r.mask != nil {
		r.masked = map[string]bool{}
		// The first field is the ID of the resource, which cannot be updated.
		for _, f := range r.fields[1:] {
			r.masked[string(f.field.Name())] = true
		}
	}
	return r
}

// compileField reads the constraints of one field from its options.
func compileField(f protoreflect.FieldDescriptor, known map[protoreflect.FullName]*rules) *fieldRules {
	options := f.Options()
	r := &fieldRules{
		field:    f,
		required: extension[bool](options, cloud.E_Required),
		unique:   extension[bool](options, cloud.E_Unique),
		pattern:  compilePattern(extension[string](options, cloud.E_Pattern)),
		length:   countSpan(extension[string](options, cloud.E_Length)),
		size:     countSpan(extension[string](options, cloud.E_Size)),
	}

	value := extension[string](options, cloud.E_Value)
	element := f
	if f.IsMap() {
		element = f.MapValue()
		if k := extension[*cloud.MapKeySpec](options, cloud.E_MapKey); k != nil {
			r.key = &fieldRules{field: f.MapKey(), pattern: compilePattern(k.GetPattern()), length: countSpan(k.GetLength())}
		}
	}

	// The syntax of the value option depends on the type of the field's elements.
	switch m := element.Message(); {
	case m == nil:
		r.value = countSpan(value)
	case m.FullName() == timestampName:
		r.value = timeSpan(value)
	case m.FullName() == durationName:
		r.value = durationSpan(value)
	case value != "" || extension[string](options, cloud.E_Bytes) != "":
		panic(fmt.Sprintf("%s: the rule for its value is not understood", f.FullName()))
	default:
		r.message = compileRules(m, known)
	}
	return r
}

const (
	timestampName = "google.protobuf.Timestamp"
	durationName  = "google.protobuf.Duration"
)

// extension returns the value of the option x, or the zero value if x is not set.
func extension[T any](options proto.Message, x protoreflect.ExtensionType) T {
	value, _ := proto.GetExtension(options, x).(T)
	return value
}

// A pattern is a regular expression from Yandex Cloud's .proto files.
type pattern struct {
	*regexp.Regexp
	// advice describes the pattern in words, for use in error messages.
	advice string
}

// patternAdvice describes each pattern in words, for use in error messages. Some patterns in the .proto files
// begin with "|" to allow the empty string. Strip that prefix before looking up a pattern here.
var patternAdvice = map[string]string{
	`[a-z]([-a-z0-9]{0,61}[a-z0-9])?`:             "use 1 to 63 lowercase letters, digits and '-', beginning with a letter and not ending with '-'",
	`[a-z][-a-z0-9]{1,61}[a-z0-9]`:                "use 3 to 63 lowercase letters, digits and '-', beginning with a letter and not ending with '-'",
	`[a-zA-Z]([-a-zA-Z0-9._-]{0,61}[a-zA-Z0-9])?`: "use 1 to 63 letters, digits, '-', '_' and '.', beginning with a letter and ending with a letter or digit",
	`[a-z][-_0-9a-z]*`:                            "use lowercase letters, digits, '-' and '_', beginning with a letter",
	`[-_0-9a-z]*`:                                 "use lowercase letters, digits, '-' and '_'",
}

// compilePattern compiles text into a pattern that must match a whole string. It returns nil if text is
// empty. It panics if patternAdvice has no entry for the pattern.
func compilePattern(text string) *pattern {
	if text == "" {
		return nil
	}
	advice, ok := patternAdvice[strings.TrimPrefix(text, "|")]
	if !ok {
		panic("no sentence describes the pattern " + text)
	}
	return &pattern{regexp.MustCompile(`^(?:` + text + `)$`), advice}
}
