package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/pemba-authz/pemba/store"
)

// Options configures how archives are accessed and decrypted. The zero value is the default.
type Options struct {
	// Identities holds the private keys that decrypt archives. See ReadIdentities.
	Identities []age.Identity
	// Endpoint is the URL of the S3 server. The default comes from AWS_ENDPOINT_URL_S3 or
	// AWS_ENDPOINT_URL. If neither is set, AWS itself is used.
	Endpoint string
	// Timeout is how long the S3 server may be silent before a request fails. The default is one minute.
	Timeout time.Duration
}

// ReadIdentities reads a file of age identities, as age-keygen writes it.
func ReadIdentities(file string) ([]age.Identity, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	ids, err := age.ParseIdentities(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return ids, nil
}

// ParseRecipients parses age recipients, the public keys ("age1...") that archives are encrypted to.
func ParseRecipients(texts []string) ([]age.Recipient, error) {
	var out []age.Recipient
	for _, text := range texts {
		r, err := age.ParseRecipients(strings.NewReader(text))
		// The error must not quote a secret key, because errors are logged.
		if strings.Contains(strings.ToUpper(text), "AGE-SECRET-KEY-") {
			return nil, errors.New("this is an age identity, which is secret and decrypts the archives: use its recipient, age1..., which \"age-keygen -y FILE\" prints")
		}
		if err != nil {
			return nil, fmt.Errorf("%q is not an age recipient: expected age1..., as age-keygen prints it", text)
		}
		out = append(out, r...)
	}
	return out, nil
}

// An Archive is a backup, in a file or bucket, whose checksum has been verified.
type Archive struct {
	Manifest Manifest
	storage  Storage
	name     string
	options  Options
}

// Open opens the archive at location, which is a file or s3://BUCKET/NAME, and reads all of it to verify its
// checksum. If the archive is corrupt, the error wraps ErrCorrupt. Open also rejects an archive whose format
// or feature level this version does not support.
func Open(ctx context.Context, location string, o Options) (*Archive, error) {
	dir, name := Split(location)
	storage, err := OpenStorage(dir, o)
	if err != nil {
		return nil, err
	}
	a, err := openIn(ctx, storage, name, o)
	if err == nil && a.Manifest.Level > store.FeatureLevel {
		return nil, fmt.Errorf("%s needs feature level %d, but this version of pemba has %d; use the version that wrote it, %s",
			location, a.Manifest.Level, store.FeatureLevel, a.Manifest.Version)
	}
	return a, err
}

// openIn opens and verifies the archive with the given name in a Storage.
func openIn(ctx context.Context, storage Storage, name string, o Options) (*Archive, error) {
	a := &Archive{storage: storage, name: name, options: o}
	r, err := a.read(ctx)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if err := r.Verify(); err != nil {
		return nil, a.wrapError(err)
	}
	a.Manifest = r.Manifest
	return a, nil
}

// Snapshot returns a reader for the store snapshot in the archive. The reader verifies the archive
// again, because it may have changed since Open. Use the data only if reading ends with io.EOF.
// The error wraps ErrEncrypted if the archive is encrypted and Options has no identity.
func (a *Archive) Snapshot(ctx context.Context) (io.ReadCloser, error) {
	r, err := a.read(ctx)
	if err != nil {
		return nil, err
	}
	switch {
	case !r.Manifest.isSameArchive(&a.Manifest):
		err = a.wrapError(errors.New("it was replaced while it was being read"))
	case r.body == nil:
		err = a.wrapError(ErrEncrypted)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Restore loads the snapshot into s, an empty store.
func (a *Archive) Restore(ctx context.Context, s *store.Store) error {
	r, err := a.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	if err := s.Restore(r); err != nil {
		return a.wrapError(err)
	}
	id, incarnation := s.Cluster()
	if m := &a.Manifest; id != m.Cluster || incarnation != m.Incarnation || s.Revision() != m.Revision {
		return a.wrapError(corruptionError("its manifest does not describe its data"))
	}
	return nil
}

// file is an open archive.
type file struct {
	*Reader
	io.Closer
}

// read opens the archive and reads its manifest. The caller must close the result.
func (a *Archive) read(ctx context.Context) (*file, error) {
	in, err := a.storage.Open(ctx, a.name)
	if err != nil {
		return nil, err
	}
	r, err := NewReader(in, a.options.Identities...)
	if err != nil {
		in.Close()
		return nil, a.wrapError(err)
	}
	return &file{Reader: r, Closer: in}, nil
}

func (a *Archive) wrapError(err error) error {
	return fmt.Errorf("read %s: %w", a.storage.Path(a.name), err)
}
