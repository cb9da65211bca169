// Package consistencytoken encodes and parses consistency tokens, for the server and the client.
package consistencytoken

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
)

// A Position is the content of a consistency token: a revision of a tenant in one
// incarnation of a cluster. The text of a token is opaque to clients: a version
// prefix, then base64url of these fields and a checksum against accidental changes.
// Tokens are not secret and grant nothing.
type Position struct {
	Cluster     [16]byte // digest of the cluster's UUID
	Incarnation uint64   // of the cluster
	Tenant      uint64   // incarnation of the tenant
	Revision    uint64
}

const (
	prefix = "pt1_"
	// maxLen is the maximum length of a token, in bytes.
	maxLen = 96
)

var (
	errMalformed = errors.New("malformed token")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

// String returns the token.
func (p Position) String() string {
	raw := make([]byte, 0, 64)
	raw = append(raw, p.Cluster[:]...)
	raw = binary.AppendUvarint(raw, p.Incarnation)
	raw = binary.AppendUvarint(raw, p.Tenant)
	raw = binary.AppendUvarint(raw, p.Revision)
	raw = binary.LittleEndian.AppendUint32(raw, crc32.Checksum(raw, castagnoli))
	return prefix + base64.RawURLEncoding.EncodeToString(raw)
}

// Parse is the inverse of String. It refuses every other text.
func Parse(s string) (Position, error) {
	var p Position
	if len(s) > maxLen || !strings.HasPrefix(s, prefix) {
		return p, errMalformed
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(s[len(prefix):])
	if err != nil || len(raw) < len(p.Cluster)+4 {
		return p, errMalformed
	}
	body, sum := raw[:len(raw)-4], raw[len(raw)-4:]
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(sum) {
		return p, errMalformed
	}
	body = body[copy(p.Cluster[:], body):]
	for _, field := range []*uint64{&p.Incarnation, &p.Tenant, &p.Revision} {
		v, n := binary.Uvarint(body)
		if n <= 0 {
			return Position{}, errMalformed
		}
		*field, body = v, body[n:]
	}
	if len(body) > 0 || p.String() != s {
		return Position{}, errMalformed
	}
	return p, nil
}
