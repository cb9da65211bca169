package tuple

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

func FuzzDecodeContext_AgreesWithTheLibrary(f *testing.F) {
	nested := func(levels int) string {
		return `{"a":` + strings.Repeat("[", levels-1) + strings.Repeat("]", levels-1) + "}"
	}
	for _, text := range []string{
		``, `null`, `5`, `[]`, `{}`, `{} {}`, `{"a"}`, " {\t\"a\" :\r\n-1.5e+3 , \"b\":[ ] , \"c\":{ } } ", `{"a":1,"a":[true,false,null,"x",{"b":0}]}`,
		`{"\"":"\\","\u00e4\ud800":"\/,:]}"}`, "{\"\xff\":\"ä\xc3\"}", nested(maxContextDepth), nested(maxContextDepth + 1),
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var want map[string]any
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber()
		isValid := json.Valid(data) && decoder.Decode(&want) == nil && want != nil
		for tokens, depth := json.NewDecoder(bytes.NewReader(data)), 0; isValid && tokens.InputOffset() < int64(len(bytes.TrimSpace(data))); {
			tokens.UseNumber()
			switch token, _ := tokens.Token(); token {
			case json.Delim('{'), json.Delim('['):
				depth++
			case json.Delim('}'), json.Delim(']'):
				depth--
			}
			isValid = depth <= maxContextDepth
		}
		if got, err := DecodeContext(data); isValid != (err == nil) || isValid && !reflect.DeepEqual(got, want) {
			t.Errorf("%q: %#v, %v; want %#v, valid: %v", data, got, err, want, isValid)
		}
	})
}
