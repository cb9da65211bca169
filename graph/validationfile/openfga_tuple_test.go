package validationfile

import (
	"strings"
	"testing"
)

func TestOpenFGATuples_MarkRoundedNumbers(t *testing.T) {
	const line = `{"user": "user:ann", "relation": "viewer", "object": "doc:a", ` +
		`"condition": {"name": "owns", "context": {"exact": 9007199254740993, "rounded": 9007199254740993.0}}}`

	tuples, err := parseOpenFGATuples("tuples.jsonl", []byte(line), jsonLines)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := tuples[0].Text, `{"exact":9007199254740993,"rounded":9.007199254740992e+15}`; !strings.Contains(got, want) {
		t.Errorf("got %s, want the context %s", got, want)
	}
}
