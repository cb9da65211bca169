package pgconnect

import (
	"slices"
	"strings"
	"testing"
)

func TestStandbys_WarnOfClientsThatCannotBePromoted(t *testing.T) {
	clients := []replicationClient{{"1", "an archiver"}, {"Analytics", "a logical subscriber"}, {`a, "b"`, "an archiver"}, {"east", ""}, {"west-2", ""}}
	for _, test := range []struct {
		setting     string
		synchronous int
		want        []string
	}{
		{"", 0, nil},
		{`ANY 1 (east, "west-2")`, 2, nil},
		{"1(EAST)", 1, nil},
		{"ANY 1 (*)", 2, []string{`'ANY 1 (east, "west-2")'`}},
		{`east,"*"`, 2, []string{"the star"}},
		{"first 2 (east, analytics)", 1, []string{`"Analytics" of synchronous_standby_names matches a logical subscriber`}},
		{`1, "a, ""b"""`, 0, []string{"an archiver", "an archiver"}},
	} {
		s := Standbys{Setting: test.setting, clients: clients}
		if got := s.Warnings(); !slices.EqualFunc(got, test.want, strings.Contains) || s.Synchronous() != test.synchronous {
			t.Errorf("%s: got %q and %d standbys, want %q and %d", test.setting, got, s.Synchronous(), test.want, test.synchronous)
		}
	}
}
