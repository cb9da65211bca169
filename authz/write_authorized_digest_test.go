package authz

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// The log stores this digest to recognize a retry, so it must never change.
func TestWriteCheck_DigestIsStable(t *testing.T) {
	for traits, want := range map[string]string{
		"":                                  "c024c45a23064abc5e6b2fa63598bafd",
		"[expiration:2030-01-02T03:04:05Z]": "81d269cff228915f14d06ae8c6057b7d",
		"[expiration:2030-01-02T03:04:05.000000001Z]":  "9ba7c2af42bb1d438f5737659740f07f",
		`[c:{"a":1}][expiration:9999-12-31T23:59:59Z]`: "dd4597b924bd9c4f83de7e217aedf292",
	} {
		check := WriteCheck{Contextual: []tuple.Tuple{harness.Must(tuple.ParseTuple("doc:a#viewer@team:eng#member" + traits))}}
		check.Context = map[string]any{"ip": "10.0.0.1"}
		if got := hex.EncodeToString(harness.Must(check.precondition()).Value); got != want {
			t.Errorf("contextual tuple with %q: got digest %s, want %s", traits, got, want)
		}
	}
}

func TestWriteCheck_DigestKeepsNilAndEmptyListsApart(t *testing.T) {
	for text, c := range map[string]struct {
		contextual []tuple.Tuple
		implied    []tuple.Subject
	}{
		`[{"a":1},null,null]`: {},
		`[{"a":1},[],[]]`:     {[]tuple.Tuple{}, []tuple.Subject{}},
		`[{"a":1},null,[{"Type":"team","ID":"eng","Relation":"member"}]]`: {nil, []tuple.Subject{{Type: "team", ID: "eng", Relation: "member"}}},
	} {
		check := WriteCheck{Contextual: c.contextual}
		check.Context, check.Implied = map[string]any{"a": 1}, c.implied
		want := sha256.Sum256([]byte(text))
		if got := harness.Must(check.precondition()).Value; !bytes.Equal(got, want[:16]) {
			t.Errorf("got the digest %x, want that of %s", got, text)
		}
	}
}
