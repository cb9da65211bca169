// Package cursor encodes, signs and verifies pagination cursors. It also encrypts the cursors of the audit
// trail for callers who may see only part of it.
package cursor

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"hash"
	"hash/crc32"
	"strings"
)

const (
	prefix = "pc1_"
	// MaxLen is the maximum length of a cursor, in bytes. It leaves room for a whole tuple key, which a
	// read cursor contains.
	MaxLen = 4096
	// macBytes is the length of a cursor's truncated message authentication code.
	macBytes = 16
)

// A Cursor records where a page of results ended: the request, the revision, the evaluation time and the
// position in the results. Its text is signed with the cluster's secret, so clients cannot forge a cursor and
// the position needs no validation.
//
// A list needs a cursor for every result. To avoid signing each one, it signs a cursor whose position holds
// only the graph.Choices, and appends an unsigned offset to that text. A client that changes the offset can
// only skip or repeat its own results. The offset has a checksum, so that a corrupt cursor is rejected.
type Cursor struct {
	// Query is the digest of the request.
	Query [16]byte
	// Incarnation and Tenant are the incarnations of the cluster and of the tenant.
	Incarnation, Tenant uint64
	Revision            uint64
	// Now is the evaluation time, in Unix nanoseconds.
	Now int64
	// Position says where the results continue. Its format depends on the kind of request.
	Position []byte
	// Offset is the position in a list. It is valid only if HasOffset is true.
	Offset    uint64
	HasOffset bool
}

// offsetSeparator separates the signed text of a cursor from its offset.
const offsetSeparator = "."

// A List creates the cursors of one list, which share their signed text and differ only in the offset.
type List struct {
	signed string
	// checksum is the CRC-32 of signed.
	checksum uint32
}

// NewList returns a List for a text from Cursor.Text.
func NewList(signed string) List {
	return List{signed: signed, checksum: crc32.ChecksumIEEE([]byte(signed))}
}

// At returns the text of the cursor that continues the list at offset.
func (l List) At(offset uint64) string {
	raw := binary.AppendUvarint(make([]byte, 0, binary.MaxVarintLen64+crc32.Size), offset)
	raw = binary.BigEndian.AppendUint32(raw, crc32.Update(l.checksum, crc32.IEEETable, raw))
	return l.signed + offsetSeparator + base64.RawURLEncoding.EncodeToString(raw)
}

// Text encodes c and signs it with mac, which comes from NewMAC.
func (c *Cursor) Text(mac hash.Hash) string {
	raw := append(make([]byte, 0, 128), c.Query[:]...)
	raw = binary.AppendUvarint(raw, c.Incarnation)
	raw = binary.AppendUvarint(raw, c.Tenant)
	raw = binary.AppendUvarint(raw, c.Revision)
	raw = binary.AppendVarint(raw, c.Now)
	raw = append(raw, c.Position...)
	raw = appendMAC(raw, mac, raw)
	return string(base64.RawURLEncoding.AppendEncode(append(make([]byte, 0, 256), prefix...), raw))
}

// NewMAC returns the hash that signs cursors with the given secret. It can be reused, but not concurrently.
func NewMAC(secret []byte) hash.Hash { return hmac.New(sha256.New, secret) }

var macPrefix = []byte(prefix)

// appendMAC computes the message authentication code of raw, and appends its first macBytes bytes to dst. It
// resets mac first.
func appendMAC(dst []byte, mac hash.Hash, raw []byte) []byte {
	mac.Reset()
	mac.Write(macPrefix)
	mac.Write(raw)
	return mac.Sum(dst)[:len(dst)+macBytes]
}

// Parse decodes the output of Cursor.Text or List.At. ok is false if the text is malformed or
// was not signed with secret.
func Parse(text string, secret []byte) (c Cursor, ok bool) {
	signed, suffix, hasOffset := strings.Cut(text, offsetSeparator)
	c, ok = parseSigned(signed, secret)
	if !ok || !hasOffset {
		return c, ok
	}
	// Ignore decoding errors. Encoding the offset again and comparing the texts detects any corruption.
	raw, _ := base64.RawURLEncoding.DecodeString(suffix)
	c.Offset, _ = binary.Uvarint(raw)
	c.HasOffset = true
	return c, text == NewList(signed).At(c.Offset)
}

// parseSigned decodes the result of Cursor.Text.
func parseSigned(text string, secret []byte) (c Cursor, ok bool) {
	if len(secret) == 0 || len(text) > MaxLen || len(text) < len(prefix) || text[:len(prefix)] != prefix {
		return c, false
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(text[len(prefix):])
	if err != nil || len(raw) < len(c.Query)+macBytes {
		return c, false
	}

	body, mac := raw[:len(raw)-macBytes], raw[len(raw)-macBytes:]
	if !hmac.Equal(mac, appendMAC(nil, NewMAC(secret), body)) {
		return c, false
	}

	body = body[copy(c.Query[:], body):]
	for _, field := range []*uint64{&c.Incarnation, &c.Tenant, &c.Revision} {
		v, n := binary.Uvarint(body)
		if n <= 0 {
			return c, false
		}
		*field = v
		body = body[n:]
	}

	now, n := binary.Varint(body)
	if n <= 0 {
		return c, false
	}
	c.Now = now
	c.Position = body[n:]
	return c, true
}
