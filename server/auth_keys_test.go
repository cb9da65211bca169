package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/allocations"
)

func TestKeys_EachKeyHasItsName(t *testing.T) {
	var file strings.Builder
	keys := map[string]string{}
	for i := range 100 {
		name := fmt.Sprintf("app-%d", i%60)
		key, line, err := NewKey(name)
		if err != nil {
			t.Fatal(err)
		}
		keys[key] = name
		fmt.Fprintf(&file, "%s\t# no comment\n\n", line)
	}
	table, err := (&keysFile{name: "keys"}).parse([]byte(file.String()), nil)
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range keys {
		if c, ok := table.verify(key); !ok || c.Name != want || c.Privileges != nil {
			t.Errorf("got %+v, %v, want %q", c, ok, want)
		}
		for _, wrong := range []string{key + "x", key[:len(key)-1], " " + key, strings.ToUpper(key), "", strings.Repeat(key, 10)} {
			if c, ok := table.verify(wrong); ok {
				t.Errorf("%q is %q's", wrong, c.Name)
			}
		}
	}
}

func TestKeys_LookingUpAllocatesNothing(t *testing.T) {
	key := "pk1_" + strings.Repeat("k", 43)
	table, err := (&keysFile{name: "keys"}).parse([]byte(nameAndHash("app", key)), nil)
	if err != nil {
		t.Fatal(err)
	}
	if n := allocations.PerRun(1000, 0, func() { table.verify(key) }); n != 0 {
		t.Errorf("it allocates %v times", n)
	}
}
