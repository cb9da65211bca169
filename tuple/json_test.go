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
		``, `null`, `5`, `[]`, `{}`, `{} {}`, `{"a"}`, " {\t\"a\" :\r\n-1.5e+3 , \"b\":[ ] , \"c\":{ } } ", `{"a":1,"b":[true,false,null,"x",{"b":0}]}`,
		`{"\"":"\\","\u00e4\ud800":"\/,:]}"}`, "{\"\xff\":\"ä\xc3\"}", nested(maxContextDepth), nested(maxContextDepth + 1),
		`{"a":1,"a":1}`, `{"a":[{"b":1,"\u0062":2}],"c":1}`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var want map[string]any
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.UseNumber()
		isValid := json.Valid(data) && decoder.Decode(&want) == nil && want != nil
		// The library keeps the last of two equal keys, so it then encodes fewer tokens than it has read.
		if isValid {
			encoded, _ := json.Marshal(want)
			isValid = countTokens(encoded) == countTokens(data)
		}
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
		if got, err := DecodeContext(data); isValid != (err == nil) || (isValid && !reflect.DeepEqual(got, want)) {
			t.Errorf("%q: %#v, %v; want %#v, valid: %v", data, got, err, want, isValid)
		}
	})
}

func countTokens(data []byte) int {
	tokens := json.NewDecoder(bytes.NewReader(data))
	tokens.UseNumber()
	for count := 0; ; count++ {
		if _, err := tokens.Token(); err != nil {
			return count
		}
	}
}
