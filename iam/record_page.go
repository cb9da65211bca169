package iam

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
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

// A page token consists of pageContentBytes of content and pageMACBytes of MAC.
const (
	pageContentBytes = 20
	pageMACBytes     = 16
)

// pageToken returns the token for the page that starts at the given offset. Besides the offset, the token
// holds the revision and time at which the first page was read. A MAC prevents it from being altered or used
// with another list.
func (l *listing) pageToken(offset int) string {
	raw := binary.BigEndian.AppendUint64(nil, l.view.Revision())
	raw = binary.BigEndian.AppendUint64(raw, uint64(l.view.Time))
	raw = binary.BigEndian.AppendUint32(raw, uint32(offset))
	return base64.RawURLEncoding.EncodeToString(append(raw, l.s.pageSum(l.name, raw)...))
}

// pageSum computes the MAC over a list's name and a page token's content.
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

// pagePosition is the content of a page token.
type pagePosition struct {
	revision uint64
	// time is when the first page was read, in Unix nanoseconds. All pages are read at this time, so that an
	// entry that expires between pages does not shift the offsets.
	time   int64
	offset int
}

// parsePageToken verifies that a token belongs to the named list, and returns its content.
func (s *Service) parsePageToken(list, token string) (pagePosition, error) {
	data, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil || len(data) != pageContentBytes+pageMACBytes || !hmac.Equal(data[pageContentBytes:], s.pageSum(list, data[:pageContentBytes])) {
		return pagePosition{}, badPageToken(token)
	}
	order := binary.BigEndian
	return pagePosition{revision: order.Uint64(data), time: int64(order.Uint64(data[8:])), offset: int(order.Uint32(data[16:]))}, nil
}

// listing is the state of a request for one page of a list.
type listing struct {
	s *Service
	// name identifies the list, including all parameters that select its entries. A page token
	// is valid only for the same name.
	name string
	// view supplies the entries. It is the view at which the first page was read, so that all pages are
	// consistent with each other.
	view *authz.ReservedView
	// current is the view that this call requested. Permissions are checked against it, so that an
	// old page token does not extend revoked access.
	current *authz.ReservedView
	caller  *Principal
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
	var position pagePosition
	var err error
	if p.Token != "" {
		position, err = s.parsePageToken(name, p.Token)
		if err != nil {
			return nil, err
		}
		l.offset = position.offset
	}
	if l.current, l.caller, err = s.read(ctx, call); err != nil {
		return nil, err
	}
	l.view = l.current
	if p.Token != "" {
		v, err := s.tenant.ViewAt(ctx, position.revision)
		if err != nil {
			return nil, atField("page_token", err)
		}
		v.Time = position.time
		l.view = &v
	}
	return l, nil
}

// authorizeAction returns an error if the caller may not perform an action, such as "list", on
// a resource.
func (l *listing) authorizeAction(ctx context.Context, resource Resource, action string) error {
	return l.s.authorizeAction(ctx, l.current, l.caller, resource, action)
}

// pageBounds returns the page's bounds in a list of n entries, and the token for the next page. The token is
// empty on the last page.
func (l *listing) pageBounds(n int) (from, to int, next string) {
	from = min(l.offset, n)
	to = min(from+l.size, n)
	if to < n {
		next = l.pageToken(to)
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
