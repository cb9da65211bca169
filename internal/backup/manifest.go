// Package backup reads and writes archives of a whole cluster, and keeps them in
// directories and S3 buckets. See DESIGN.md.
package backup

import (
	"fmt"
	"maps"
	"time"
)

// A Manifest describes an archive. Its JSON form is the archive's second line.
type Manifest struct {
	Cluster     string    `json:"cluster"` // ID
	Incarnation uint64    `json:"incarnation"`
	Revision    uint64    `json:"revision"` // of all the data
	Time        time.Time `json:"time"`     // the cluster's time when the backup began; UTC, in whole seconds
	Level       int       `json:"level"`    // feature level that a node needs to read the archive
	Version     string    `json:"version"`  // of the node that wrote it

	// MasterKey is the fingerprint of the key that seals the IAM layer's secrets; "" = it has none.
	MasterKey string `json:"master_key,omitempty"`

	// Encrypted means that the snapshot can be read only with an age identity.
	Encrypted bool `json:"encrypted,omitempty"`

	// Tuples is the number of tuples by tenant, expired ones included. It is nil if the archive
	// is encrypted and was opened without an identity: names of tenants can be confidential.
	Tuples map[string]int64 `json:"tuples,omitempty"`
}

// isSameArchive reports whether m and other describe the same archive. Only one of them may know
// the tenants.
func (m *Manifest) isSameArchive(other *Manifest) bool {
	a, b := *m, *other
	tenants := a.Tuples == nil || b.Tuples == nil || maps.Equal(a.Tuples, b.Tuples)
	a.Tuples, b.Tuples = nil, nil
	return tenants && fmt.Sprint(a) == fmt.Sprint(b)
}

const (
	namePrefix = "pemba-"
	nameSuffix = ".backup"
	nameTime   = "20060102T150405Z"
)

// Name returns the archive's name in a directory or bucket. The names of a cluster's archives
// sort by time.
func (m *Manifest) Name() string {
	return fmt.Sprintf("%s%s-%020d%s", prefixOf(m.Cluster), m.Time.UTC().Format(nameTime), m.Revision, nameSuffix)
}

// prefixOf begins the names of a cluster's archives, and of no other's.
func prefixOf(cluster string) string { return namePrefix + cluster + "-" }
