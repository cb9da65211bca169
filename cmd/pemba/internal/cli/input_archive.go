package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/store/backup"
)

// ArchiveFlags holds the flags of commands that read backup archives.
type ArchiveFlags struct {
	options  backup.Options
	identity string
}

// Add adds the flags to cmd.
func (f *ArchiveFlags) Add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.identity, "identity", "", "`FILE` with the age identity to decrypt archives with")
	AddEndpoint(cmd, &f.options)
}

// Read loads the age identities from the --identity file, if there is one, and returns the options for
// package backup.
func (f *ArchiveFlags) Read() (backup.Options, error) {
	if f.identity == "" {
		return f.options, nil
	}
	var err error
	f.options.Identities, err = backup.ReadIdentities(f.identity)
	if err != nil {
		err = fmt.Errorf("--identity: %w", err)
	}
	return f.options, err
}

// Open opens and verifies the archive at location. It fails if the archive is encrypted and cannot be
// decrypted with --identity.
func (f *ArchiveFlags) Open(ctx context.Context, location string) (*backup.Archive, error) {
	o, err := f.Read()
	if err != nil {
		return nil, err
	}
	a, err := backup.Open(ctx, location, o)
	switch {
	case err != nil:
		return nil, err
	case a.Manifest.Encrypted && a.Manifest.Tuples == nil:
		// Tuple counts are encrypted, so their absence means that the archive could not be decrypted.
		return nil, errors.New("the archive is encrypted; use --identity with the age identity of one of its recipients")
	}
	return a, nil
}

// ArchiveTime formats the time at which an archive was made.
func ArchiveTime(m *backup.Manifest) string { return m.Time.UTC().Format(time.DateTime) + " UTC" }

// AddEndpoint adds the flag --s3-endpoint, which sets o.Endpoint.
func AddEndpoint(cmd *cobra.Command, o *backup.Options) {
	cmd.Flags().StringVar(&o.Endpoint, "s3-endpoint", "", "`URL` of an S3-compatible server to use instead of AWS [$AWS_ENDPOINT_URL]")
}
