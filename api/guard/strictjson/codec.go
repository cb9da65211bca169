// Package strictjson decodes JSON requests. It rejects misspelled and dangerously empty fields, and says what
// the API expects instead.
// This package is not part of the supported API and may change in any version.
package strictjson

import (
	"connectrpc.com/vanguard"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Codec returns the JSON codec of transcoded services. It rejects unknown fields, because a misspelled
// field would otherwise be ignored. It writes fields with default values, because scripts look for them.
func Codec(types vanguard.TypeResolver) vanguard.Codec {
	return jsonCodec{vanguard.JSONCodec{
		MarshalOptions:   protojson.MarshalOptions{Resolver: types, EmitDefaultValues: true},
		UnmarshalOptions: protojson.UnmarshalOptions{Resolver: types},
	}}
}

// jsonCodec wraps vanguard's JSON codec. It ends each message with a newline, so that responses look right in
// a terminal, and it rejects certain empty fields (see Unmarshal).
type jsonCodec struct{ vanguard.JSONCodec }

func (c jsonCodec) MarshalAppend(base []byte, m proto.Message) ([]byte, error) {
	text, err := c.JSONCodec.MarshalAppend(base, m)
	return append(text, '\n'), err
}

// Malformed returns the error for a request that cannot be read for the given reason.
func Malformed(why string) *authz.Error {
	return &authz.Error{
		Reason:  apierr.InvalidRequest,
		Message: "the request cannot be read: " + why,
		Fix:     "compare the request with the API reference",
	}
}
