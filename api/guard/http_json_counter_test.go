package guard

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
)

// countTokens counts the objects, arrays and commas of valid JSON with encoding/json.
func countTokens(t *testing.T, text []byte) jsonCounter {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	next := func() json.Token {
		token, err := decoder.Token()
		if err != nil {
			t.Fatalf("decode %q: %v", text, err)
		}
		return token
	}
	var counts jsonCounter
	var readValue func()
	readValue = func() {
		opening, isNested := next().(json.Delim)
		if !isNested {
			return
		}
		if opening == '{' {
			counts.objects++
		} else {
			counts.arrays++
		}
		for i := 0; decoder.More(); i++ {
			if i > 0 {
				counts.commas++
			}
			if opening == '{' {
				next() // the key
			}
			readValue()
		}
		next() // the closing delimiter
	}
	readValue()
	return counts
}

// The counter agrees with encoding/json, however the network divides the text.
func FuzzJSONCounter(f *testing.F) {
	for _, text := range []string{
		`{}`, `[[],[],[]]`, `[1,2,3,4,5,6,7]`, `"{[,"`, `{"{":"[",",":{}}`, `["\"{",{}]`, `["\\",{},"\\\"{"]`,
		`["\u0022{",{}]`, `{"contextJson":"{\"note\":\"{{{\"}"}`,
	} {
		for _, chunk := range []uint8{0, 2, 255} {
			f.Add([]byte(text), chunk, uint8(2))
		}
	}
	f.Fuzz(func(t *testing.T, text []byte, chunk, limit uint8) {
		got := jsonCounter{limit: int(limit)}
		var err error
		for part := range slices.Chunk(text, int(chunk)+1) {
			_, err = got.Write(part)
		}
		if !json.Valid(text) {
			return
		}
		want := countTokens(t, text)
		want.limit = got.limit
		if got != want {
			t.Errorf("%q: got %+v, want %+v", text, got, want)
		}
		isAbove := want.objects > want.limit || want.arrays > want.limit || want.commas > 2*want.limit+1
		if (err != nil) != isAbove {
			t.Errorf("%q with the limit %d: got %v, want refused = %v", text, limit, err, isAbove)
		}
	})
}
