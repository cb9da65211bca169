package iam

import (
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestConsistencyOf_RejectsAModeOfALaterVersion(t *testing.T) {
	const unassignedField = 99
	var c pembav1.Consistency
	c.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, unassignedField, protowire.BytesType), nil))
	if got, err := consistencyOf(&c); err == nil {
		t.Errorf("got the consistency %+v, want an error", got)
	}
}
