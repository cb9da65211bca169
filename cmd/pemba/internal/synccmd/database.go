package synccmd

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/dbsync"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/system"
)

// urlVariable holds the URL of the database. There is no flag for it, because other users of a machine can
// read command lines.
const urlVariable = "PEMBA_DATABASE_URL"

const urlHelp = `The URL of the PostgreSQL database comes from $` + urlVariable + ` or --database-url-file.`

// databaseFlags holds the flag that names the file with the URL of the database.
type databaseFlags struct{ urlFile string }

func (d *databaseFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&d.urlFile, "database-url-file", "", "read the URL of the database from this `FILE`, instead of $"+urlVariable)
}

// load returns the sync's file and the URL of its database. No error contains the URL, even if the user has
// given it in place of a file.
func (d *databaseFlags) load(path string) (file *syncfile.File, url string, err error) {
	for _, name := range []string{path, d.urlFile} {
		if strings.Contains(name, "://") || strings.Contains(name, "password=") {
			return nil, "", errors.New("expected the name of a file, not the URL of the database; put the URL into $" + urlVariable + " or a file")
		}
	}
	file, err = syncfile.Load(path)
	if err != nil {
		return nil, "", err
	}
	url, err = d.readURL()
	return file, url, err
}

func (d *databaseFlags) readURL() (string, error) {
	if d.urlFile == "" {
		url, err := cli.LookupEnv(urlVariable)
		if err == nil && url == "" {
			err = errors.New("the URL of the database is missing; set $" + urlVariable + ", or add --database-url-file")
		}
		return strings.TrimSpace(url), err
	}
	data, err := os.ReadFile(d.urlFile)
	if err != nil {
		return "", fmt.Errorf("--database-url-file: read %s: %w", d.urlFile, system.RootCause(err))
	}
	url := strings.TrimSpace(string(data))
	if url == "" {
		return "", fmt.Errorf("--database-url-file: %s is empty", d.urlFile)
	}
	return url, nil
}

// rereadURL returns the URL that the file has now. It returns "" if there is no such file, or if it cannot be read.
func (d *databaseFlags) rereadURL() string {
	if !cli.IsRegularFile(d.urlFile) {
		return ""
	}
	url, err := d.readURL()
	if err != nil {
		return ""
	}
	return url
}

// addOverrideFlags adds the flags that confirm changes that are usually mistakes.
func addOverrideFlags(cmd *cobra.Command, o *dbsync.Overrides) {
	cmd.Flags().IntVar(&o.MaxDelete, "max-delete", 0, "let a comparison delete up to `N` tuples of each relation, even if that is more than 100 and 5 %")
	cmd.Flags().BoolVar(&o.AllowNewDatabase, "allow-new-database", false, "accept another database than the one that the sync last copied from")
}

func checkOverrides(o dbsync.Overrides) error {
	if o.MaxDelete < 0 {
		return fmt.Errorf("--max-delete %d: it must not be negative", o.MaxDelete)
	}
	return nil
}
