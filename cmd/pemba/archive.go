package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/internal/backup"
)

// archiveFlags say how to read archives.
type archiveFlags struct {
	options  backup.Options
	identity string
}

func (f *archiveFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.identity, "identity", "", "`FILE` with the age identity to decrypt archives with")
	addEndpoint(cmd, &f.options)
}

// read returns the options, with the identities of the file.
func (f *archiveFlags) read() (backup.Options, error) {
	if f.identity == "" {
		return f.options, nil
	}
	var err error
	if f.options.Identities, err = backup.ReadIdentities(f.identity); err != nil {
		err = fmt.Errorf("--identity: %w", err)
	}
	return f.options, err
}

// open verifies an archive, and that this program can restore it.
func (f *archiveFlags) open(ctx context.Context, location string) (*backup.Archive, error) {
	o, err := f.read()
	if err != nil {
		return nil, err
	}
	a, err := backup.Open(ctx, location, o)
	switch {
	case err != nil:
		return nil, err
	case a.Manifest.Encrypted && a.Manifest.Tuples == nil:
		return nil, errors.New("the archive is encrypted; use --identity with the age identity of one of its recipients")
	}
	return a, nil
}

// archiveTime is the time of an archive, for people.
func archiveTime(m *backup.Manifest) string { return m.Time.UTC().Format(time.DateTime) + " UTC" }
