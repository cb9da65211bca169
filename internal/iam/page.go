package iam

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/pemba-authz/pemba/internal/authz"
)

// Page selects a part of a list.
type Page struct {
	// Size is the maximum number of entries. Zero selects DefaultPage.
	Size int64
	// Token is the token that the previous page returned. It is empty for the first page.
	Token string
}

// The default and maximum number of entries on a page.
const (
	DefaultPage = 100
	MaxPage     = 1000
)

// pageMACBytes is the length of the MAC in a page token, in bytes.
const pageMACBytes = 16

// pageToken returns the token of the page that starts at offset. The token contains the revision
// at which the first page was read, the offset, and a MAC that ties both to the named list.
func (s *Service) pageToken(list string, revision, offset uint64) string {
	raw := binary.AppendUvarint(nil, revision)
	raw = binary.AppendUvarint(raw, offset)
	return base64.RawURLEncoding.EncodeToString(append(raw, s.pageSum(list, raw)...))
}

// pageSum returns the MAC of a page token's content, raw, for the named list.
func (s *Service) pageSum(list string, raw []byte) []byte {
	h := hmac.New(sha256.New, s.tenant.Secret())
	h.Write([]byte("iam page\x00" + list + "\x00"))
	h.Write(raw)
	return h.Sum(nil)[:pageMACBytes]
}

func badPageSize(size int64) *Error {
	return invalid("page_size", fmt.Sprint(size), "the page size must be between 1 and 1000", "use a smaller page size")
}

func badPageToken(token string) *Error {
	return invalid("page_token", token, "invalid page token for this list", "send the token exactly as the previous page returned it, with the same request")
}

// splitPageToken returns the parts of a token. It does not verify the MAC.
func splitPageToken(token string) (raw, sum []byte, revision, offset uint64, ok bool) {
	data, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil || len(data) <= pageMACBytes {
		return nil, nil, 0, 0, false
	}
	raw, sum = data[:len(data)-pageMACBytes], data[len(data)-pageMACBytes:]
	revision, n := binary.Uvarint(raw)
	if n <= 0 {
		return nil, nil, 0, 0, false
	}
	offset, m := binary.Uvarint(raw[n:])
	return raw, sum, revision, offset, m > 0 && n+m == len(raw)
}

// listing is the state of a request for one page of a list.
type listing struct {
	s *Service
	// name identifies the list, including all parameters that select its entries. A page token
	// is valid only for the same name.
	name string
	// view supplies the entries. It is the view of the first page, so that all pages are
	// consistent with each other.
	view *authz.ReservedView
	// current is the view that this call requested. Permissions are checked against it, so that an
	// old page token does not extend revoked access.
	current *authz.ReservedView
	caller  *Caller
	size    int
	offset  int
}

// list authenticates the caller, verifies the page token, and returns the state for reading one
// page of the list with the given name.
func (s *Service) list(ctx context.Context, call *Call, p Page, name string) (*listing, error) {
	if p.Size < 0 || p.Size > MaxPage {
		return nil, badPageSize(p.Size)
	}
	l := &listing{s: s, name: name, size: cmp.Or(int(p.Size), DefaultPage)}
	var revision uint64
	if p.Token != "" {
		raw, sum, firstRevision, offset, ok := splitPageToken(p.Token)
		if !ok || offset > math.MaxInt32 || !hmac.Equal(sum, s.pageSum(name, raw)) {
			return nil, badPageToken(p.Token)
		}
		revision = firstRevision
		l.offset = int(offset)
	}
	var err error
	if l.current, l.caller, err = s.read(ctx, call); err != nil {
		return nil, err
	}
	l.view = l.current
	if p.Token != "" {
		v, err := s.tenant.ViewAt(ctx, revision)
		if err != nil {
			return nil, atField("page_token", err)
		}
		l.view = &v
	}
	return l, nil
}

// authorizeAction returns an error if the caller may not perform an action, such as "list", on
// a resource.
func (l *listing) authorizeAction(ctx context.Context, resource Resource, action string) error {
	return l.s.authorizeAction(ctx, l.current, l.caller, resource, action)
}

// pageBounds returns the bounds of the page within a list of n entries, and the token of the next
// page. The token is empty on the last page.
func (l *listing) pageBounds(n int) (from, to int, next string) {
	from = min(l.offset, n)
	to = min(from+l.size, n)
	if to < n {
		next = l.s.pageToken(l.name, l.view.Revision(), uint64(to))
	}
	return from, to, next
}

// requirePermission returns an error if the caller lacks a permission on a resource or the
// resource does not exist.
func (l *listing) requirePermission(ctx context.Context, permission string, resource Resource) error {
	if !resourceExists(l.current, resource) {
		return notFound(resource)
	}
	return l.caller.requirePermission(ctx, l.current, permission, resource)
}
