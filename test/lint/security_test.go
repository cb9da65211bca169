package lint

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestSecurity_EachDefenceNamesTestsThatExist(t *testing.T) {
	tests := testFunctions(t)
	testName := regexp.MustCompile(`\b(?:Test|Fuzz)[A-Z]\w*`)
	defences := 0
	for line := range strings.Lines(read(t, "SECURITY.md")) {
		names := testName.FindAllString(line, -1)
		if strings.HasPrefix(line, "| ") && !strings.HasPrefix(line, "| defence |") {
			defences++
			if len(names) == 0 {
				t.Errorf("SECURITY.md: a defence has no test: %s", line)
			}
		}
		for _, name := range names {
			if !slices.Contains(tests, name) {
				t.Errorf("SECURITY.md: there is no %s", name)
			}
		}
	}
	if defences == 0 {
		t.Error("SECURITY.md has no defences")
	}
}
