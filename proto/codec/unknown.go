package codec

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// UnknownFieldError is the error of a Codec with RefuseUnknown.
type UnknownFieldError struct {
	Message protoreflect.FullName
	Number  protowire.Number
}

func (e *UnknownFieldError) Error() string {
	return fmt.Sprintf("%s has no field %d in this version of pemba", e.Message, e.Number)
}

// unmarshal decodes b with the protobuf library.
func (c Codec) unmarshal(b []byte, m proto.Message) error {
	if err := proto.Unmarshal(b, m); err != nil || !c.RefuseUnknown {
		return err
	}
	if d := m.ProtoReflect().Descriptor(); d.ParentFile().Package() == "pemba.v1" || d.ParentFile().Package() == "pemba.iam.v1" {
		return findUnknown(b, d)
	}
	return nil
}

// findUnknown returns an error for the first field that d does not have. The protobuf library has
// accepted b, so it is valid and its depth is bounded.
func findUnknown(b []byte, d protoreflect.MessageDescriptor) error {
	for fields := d.Fields(); len(b) > 0; {
		number, kind, n := protowire.ConsumeTag(b)
		f, value := fields.ByNumber(number), b[n:]
		b = value[protowire.ConsumeFieldValue(number, kind, value):]
		if f == nil {
			return &UnknownFieldError{d.FullName(), number}
		}
		if f != nil && kind == protowire.BytesType && f.Message() != nil {
			value, _ = protowire.ConsumeBytes(value)
			if err := findUnknown(value, f.Message()); err != nil {
				return err
			}
		}
	}
	return nil
}
