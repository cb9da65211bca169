package store

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestDecodeEntry_SharesNothingWithItsData(t *testing.T) {
	c := write(t, OpTouch, "doc:a#viewer@group:g#member[ip:{\"a\":1}]", "doc:b#viewer@user:x")
	c.Records = []RecordUpdate{{Key: "k", Value: []byte("v")}}
	want := Entry{Commands: []Command{c}}
	data := want.Append(nil)
	got := harness.Must(DecodeEntry(data))
	for i := range data {
		data[i] = '!'
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatal(diff)
	}
}

// TestApply_KeepsNothingOfTheEntry checks that overwriting an entry's bytes after Apply does not
// change the store.
func TestApply_KeepsNothingOfTheEntry(t *testing.T) {
	a, b := ready(t), ready(t)
	c := write(t, OpTouch, "doc:a#viewer@group:g#member[ip:{\"a\":1}]", "doc:b#viewer@user:x")
	c.Records, c.RequestID = []RecordUpdate{{Key: "k", Value: []byte("v")}}, uuid7(c.Time, 1)
	e := Entry{Commands: []Command{{Kind: KindCreateTenant, Tenant: "other"}, c}}
	data := e.Append(nil)
	a.Apply(2, data)
	b.Apply(2, e.Append(nil))
	for i := range data {
		data[i] = '!'
	}
	_, ha := a.Hash()
	if _, hb := b.Hash(); ha != hb {
		t.Fatalf("after overwriting the entry: got the hashes %x and %x, want them equal", ha, hb)
	}
	if err := a.Verify(); err != nil {
		t.Fatal(err)
	}
}

func TestRestore_RejectsATextThatIsTooLong(t *testing.T) {
	long := appendString([]byte{1, 3, 'd', 'o', 'c', 0, 1, 0}, strings.Repeat("x", maxText+1))
	// The two zeros are the lengths of the lists of caveats and tuple versions.
	r := reader{data: append(long, 0, 0)}
	r.versions()
	if err := r.end(); err == nil || !strings.Contains(err.Error(), "a text of") {
		t.Fatalf("got %v, want an error about the length of a text", err)
	}
}
