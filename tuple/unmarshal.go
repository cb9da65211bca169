package tuple

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
)

// UnmarshalJSON decodes a tuple that json.Marshal has encoded, or one in the JSON form of the HTTP API:
//
//	{"object": {"type": "doc", "id": "plan"}, "relation": "viewer", "subject": {"type": "user", "id": "ann"},
//	 "caveat": {"name": "on_site", "contextJson": "{\"floor\": 2}"}, "expireTime": "2030-01-02T15:04:05Z"}
//
// An unknown field is an error, because ignoring a misspelled caveat or expiry would make the tuple grant more
// than intended. A struct that embeds Tuple inherits this method, so use a named field to decode a tuple along
// with other data. UnmarshalJSON replaces all of t, and does not validate names or IDs.
func (t *Tuple) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	// The API accepts the protobuf name of each field as well as its JSON name.
	var fields struct {
		Key
		Caveat          json.RawMessage
		Context         string
		ExpireTime      Expiry
		ProtoExpireTime Expiry `json:"expire_time"`
	}
	if err := unmarshalStrictly(data, &fields); err != nil {
		return err
	}
	caveat, context, err := unmarshalCaveat(fields.Caveat)
	if err != nil {
		return err
	}
	*t = Tuple{
		Object:     fields.Object,
		Relation:   fields.Relation,
		Subject:    fields.Subject,
		Caveat:     caveat,
		Context:    cmp.Or(context, fields.Context),
		ExpireTime: cmp.Or(fields.ExpireTime, fields.ProtoExpireTime),
	}
	return nil
}

// unmarshalCaveat decodes the "caveat" field of a tuple, which is missing, a name, or the API's Caveat message.
func unmarshalCaveat(data []byte) (name, context string, err error) {
	if len(data) == 0 {
		return "", "", nil
	}
	if data[0] != '{' {
		err = unmarshalStrictly(data, &name)
		return name, "", err
	}
	var fields struct {
		Name             string
		ContextJSON      string
		ProtoContextJSON string `json:"context_json"`
	}
	if err := unmarshalStrictly(data, &fields); err != nil {
		return "", "", err
	}
	if fields.Name == "" {
		return "", "", errors.New("decode tuple: the caveat has no name")
	}
	context, err = CanonicalContext([]byte(cmp.Or(fields.ContextJSON, fields.ProtoContextJSON)))
	return fields.Name, context, err
}

func unmarshalStrictly(data []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		return fmt.Errorf("decode tuple: %w", err)
	}
	return nil
}
