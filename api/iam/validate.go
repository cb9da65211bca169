package iam

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// check validates a request against the rules. If the request has an update mask, check skips the fields that
// are not being updated.
func (r *rules) check(m protoreflect.Message) error {
	paths, err := r.maskOf(m)
	if err != nil {
		return err
	}
	return r.checkFields("", m, paths)
}

// maskOf validates the update mask of a request and returns the field names in it. It returns nil if
// the request has no mask, which means that all fields are updated.
func (r *rules) maskOf(m protoreflect.Message) ([]string, error) {
	if r.mask == nil {
		return nil, nil
	}
	mask, _ := m.Get(r.mask).Message().Interface().(*fieldmaskpb.FieldMask)
	// An empty mask is rejected, because it would be treated as a mask of all fields.
	if m.Has(r.mask) && len(mask.GetPaths()) == 0 {
		return nil, invalid(maskName, "the mask is empty", "name the fields to update")
	}
	for _, path := range mask.GetPaths() {
		if !r.masked[path] {
			return nil, invalid(maskName, fmt.Sprintf("there is no field %q that can be updated", shorten(path)), "use field names from the .proto file of the request")
		}
	}
	return mask.GetPaths(), nil
}

// An updateRequest is a request that has an update mask.
type updateRequest interface {
	proto.Message
	GetUpdateMask() *fieldmaskpb.FieldMask
}

// updatedFields returns the names of the fields that r updates. These are the fields in its update
// mask, or all updatable fields if it has no mask.
func updatedFields(r updateRequest) []string {
	if paths := r.GetUpdateMask().GetPaths(); len(paths) > 0 {
		return paths
	}
	var all []string
	fields := r.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		// The first field is the ID of the resource, which cannot be updated.
		if name := fields.Get(i).Name(); i > 0 && name != maskName {
			all = append(all, string(name))
		}
	}
	return all
}

// checkFields validates the fields of a request or nested message. The path is prepended to field names in
// errors. If an update mask is given, checkFields skips the fields that are not being updated.
func (r *rules) checkFields(path string, m protoreflect.Message, mask []string) error {
	for _, o := range r.oneofs {
		if m.WhichOneof(o) == nil {
			return invalid(path+string(o.Name()), "one of its fields must be set", "set one")
		}
	}
	for _, f := range r.fields {
		name := string(f.field.Name())
		if len(mask) > 0 && r.masked[name] && !slices.Contains(mask, name) {
			continue
		}
		if err := f.check(path+name, m); err != nil {
			return err
		}
	}
	return nil
}

// check validates one field of m against the constraints in f. An unset field is valid, unless it is required
// or has a minimum number of elements.
func (f *fieldRules) check(path string, m protoreflect.Message) error {
	if !m.Has(f.field) {
		switch {
		case f.required:
			return invalid(path, "the field is required", "set it")
		case f.size != nil && !f.size.contains(0):
			return invalid(path, "it has no elements", "it must have "+f.size.text)
		}
		return nil
	}
	value := m.Get(f.field)
	switch {
	case f.field.IsMap():
		return f.checkMap(path, value.Map())
	case f.field.IsList():
		return f.checkList(path, value.List())
	}
	return f.checkValue(path, f.field, value)
}

func (f *fieldRules) checkSize(path string, n int) error {
	if f.size != nil && !f.size.contains(int64(n)) {
		return invalid(path, fmt.Sprintf("it has %d elements", n), "it must have "+f.size.text)
	}
	return nil
}

func (f *fieldRules) checkList(path string, list protoreflect.List) error {
	if err := f.checkSize(path, list.Len()); err != nil {
		return err
	}
	// seen holds the elements as Go values, whose type depends on the field.
	seen := map[any]bool{}
	for i := range list.Len() {
		elementPath := fmt.Sprintf("%s[%d]", path, i)
		if err := f.checkValue(elementPath, f.field, list.Get(i)); err != nil {
			return err
		}
		if !f.unique {
			continue
		}
		v := list.Get(i).Interface()
		if seen[v] {
			return invalid(elementPath, "it is a duplicate", "omit it")
		}
		seen[v] = true
	}
	return nil
}

func (f *fieldRules) checkMap(path string, m protoreflect.Map) (err error) {
	if err := f.checkSize(path, m.Len()); err != nil {
		return err
	}
	m.Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
		if f.key != nil {
			err = f.key.checkText(path+" (key)", k.String())
		}
		if err == nil {
			err = f.checkValue(path+" (value)", f.field.MapValue(), v)
		}
		return err == nil
	})
	return err
}

// checkValue validates a single value, or one element of a list or map.
func (f *fieldRules) checkValue(path string, kind protoreflect.FieldDescriptor, value protoreflect.Value) error {
	switch kind.Kind() {
	case protoreflect.StringKind:
		return f.checkText(path, value.String())
	case protoreflect.Int64Kind, protoreflect.Int32Kind:
		if f.value != nil && !f.value.contains(value.Int()) {
			return invalid(path, fmt.Sprintf("%d is out of range", value.Int()), "it must be "+f.value.text)
		}
	case protoreflect.EnumKind:
		if kind.Enum().Values().ByNumber(value.Enum()) == nil {
			return invalid(path, fmt.Sprintf("unknown value %d", value.Enum()), "use one of the values in the .proto file")
		}
	case protoreflect.MessageKind:
		return f.checkMessage(path, value.Message())
	}
	return nil
}

// checkMessage checks a duration or a timestamp against its range, and any other message against
// the rules of its fields.
func (f *fieldRules) checkMessage(path string, m protoreflect.Message) error {
	if d, ok := m.Interface().(*durationpb.Duration); ok {
		if d.CheckValid() != nil {
			return invalid(path, "the duration is not valid", "use seconds and nanoseconds of the same sign")
		}
		if f.value != nil && !f.value.contains(d.GetSeconds()) {
			return invalid(path, "the duration is out of range", "it must be "+f.value.text)
		}
		return nil
	}
	if t, ok := m.Interface().(*timestamppb.Timestamp); ok {
		if t.CheckValid() != nil || (f.value != nil && !f.value.contains(t.GetSeconds())) {
			return invalid(path, "the time is out of range", "use a time between the years 1970 and 2105")
		}
		return nil
	}
	if f.message == nil {
		return nil
	}
	return f.message.checkFields(path+".", m, nil)
}

func (f *fieldRules) checkText(path, text string) error {
	if n := utf8.RuneCountInString(text); f.length != nil && !f.length.contains(int64(n)) {
		return invalid(path, fmt.Sprintf("it has %d characters", n), "it must have "+f.length.text)
	}
	if f.pattern != nil && !f.pattern.MatchString(text) {
		return invalid(path, "it has the wrong format", f.pattern.advice)
	}
	return nil
}
