package authz

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// A position is the content of a consistency token: a revision of a tenant in one
// incarnation of a cluster. The text of a token is opaque to clients: a version
// prefix, then base64url of these fields and a checksum against accidental changes.
// Tokens are not secret and grant nothing.
type position struct {
	cluster     [16]byte // digest of the cluster's UUID
	incarnation uint64   // of the cluster
	tenant      uint64   // incarnation of the tenant
	revision    uint64
}

const (
	tokenPrefix = "pt1_"
	// MaxTokenLen is the maximum length of a token, in bytes.
	MaxTokenLen = 96
)

var (
	errMalformed = errors.New("malformed token")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

func (p position) text() string {
	raw := make([]byte, 0, 64)
	raw = append(raw, p.cluster[:]...)
	raw = binary.AppendUvarint(raw, p.incarnation)
	raw = binary.AppendUvarint(raw, p.tenant)
	raw = binary.AppendUvarint(raw, p.revision)
	raw = binary.LittleEndian.AppendUint32(raw, crc32.Checksum(raw, castagnoli))
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(raw)
}

// parseToken is the inverse of text. It refuses every other text.
func parseToken(s string) (position, error) {
	var p position
	if len(s) > MaxTokenLen || len(s) < len(tokenPrefix) || s[:len(tokenPrefix)] != tokenPrefix {
		return p, errMalformed
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(s[len(tokenPrefix):])
	if err != nil || len(raw) < len(p.cluster)+4 {
		return p, errMalformed
	}
	body, sum := raw[:len(raw)-4], raw[len(raw)-4:]
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(sum) {
		return p, errMalformed
	}
	body = body[copy(p.cluster[:], body):]
	for _, field := range []*uint64{&p.incarnation, &p.tenant, &p.revision} {
		v, n := binary.Uvarint(body)
		if n <= 0 {
			return position{}, errMalformed
		}
		*field, body = v, body[n:]
	}
	if len(body) > 0 || p.text() != s {
		return position{}, errMalformed
	}
	return p, nil
}
