//go:build external

package pglog

import (
	"strings"
	"testing"
)

func TestDatabase_NewConnectionsUseTheCurrentCredentials(t *testing.T) {
	db := newDatabaseForTest(t)
	// The server ignores passwords, so the user shows which URL a connection has used.
	expired := strings.Replace(db.OwnerURL, db.OwnerRole, "nobody", 1)
	n := openNode(t, Config{URL: expired, RereadURL: func() (string, error) { return db.OwnerURL, nil }})
	create(t, n, "shop")
}
