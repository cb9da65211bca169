package backup

import (
	"io"

	"filippo.io/age"

	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/store"
)

// Where package iam keeps the fingerprint of the master key.
const (
	iamTenant       = "_iam"
	masterKeyRecord = "master"
)

// A Source is what an archive is made of: a store at one revision. It keeps the captured memory
// until it is dropped.
type Source struct {
	Manifest Manifest
	capture  *store.Capture
}

// NewSource returns the source of an archive. The caller sets Time, Level and Version of m.
func NewSource(c *store.Capture, m Manifest) *Source {
	m.Cluster, m.Incarnation = c.Cluster()
	m.Revision, m.Tuples, m.MasterKey = c.Revision(), c.Tuples(), string(c.Record(iamTenant, masterKeyRecord))
	c.Yield = new(throttle.Throttle).Yield
	return &Source{m, c}
}

// Write writes an archive. The store may continue to change.
func (s *Source) Write(w io.Writer, to ...age.Recipient) error {
	a, err := NewWriter(w, s.Manifest, to...)
	if err != nil {
		return err
	}
	if _, err := s.capture.WriteTo(a); err != nil {
		return err
	}
	return a.Close()
}

// Copy writes the archive that r reads, which may have any recipients, as a new one. It returns an error
// if r is damaged.
func Copy(w io.Writer, r *Reader, to ...age.Recipient) error {
	a, err := NewWriter(w, r.Manifest, to...)
	if err != nil {
		return err
	}
	if _, err := io.Copy(a, r); err != nil {
		return err
	}
	return a.Close()
}
