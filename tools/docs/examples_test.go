package main

import (
	"strings"
	"testing"
)

func TestExamples_MustMatchTheAPI(t *testing.T) {
	t.Chdir("../..")
	api, valid := readAPI(), readSource(examplesFile)
	const check = "pemba.v1.PermissionService/Check"
	for _, c := range []struct{ name, text, want string }{
		{"missing", "", check + " is stable"},
		{"missing for a client stream", "", "pemba.v1.TupleService/Import is stable"},
		{"calls another method", strings.Replace(valid, check+" -d", "pemba.v1.PermissionService/Explain -d", 1), check + " is stable"},
		{"unknown", valid + "\n== example.v1.PermissionService/Guess\n", "Guess is not a public"},
		{"repeated", valid + "\n== pemba.v1\n", "pemba.v1 has two sections"},
	} {
		if _, err := parseExamples(c.text, api); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got the error %v, want %q", c.name, err, c.want)
		}
	}
}
