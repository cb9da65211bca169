package datacmd

import (
	"fmt"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// validateSchemas prints the mistakes in all files to standard output and the warnings to standard error,
// one per line.
func validateSchemas(stdio *cli.IO, names []string) error {
	ok := true
	for _, name := range names {
		source, err := readSchemaFile(stdio, name)
		if err != nil {
			return err
		}
		_, warnings, mistakes := source.Check()
		for _, line := range warnings {
			fmt.Fprintln(stdio.Err, line)
		}
		for _, line := range mistakes {
			ok = false
			fmt.Fprintln(stdio.Out, line)
		}
	}
	if !ok {
		return cli.ExitStatus(cli.ExitNo)
	}
	return nil
}
