package authz

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

const (
	diffBatch = 256     // differences that Next returns at most
	diffBytes = 1 << 20 // their size, which the last one may exceed
	diffStep  = 200_000 // tuples that Next reads at most: a fraction of a second
)

// DiffTenantsRequest compares two tenants.
type DiffTenantsRequest struct {
	Old, New string
	Cursor   string // of an earlier answer to the same request
}

// Difference is a tuple that only one of two tenants or revisions has, or that has another caveat
// or expiry in each of them.
type Difference struct {
	Old, New *tuple.Tuple // nil = it does not exist there
}

// TenantDiff is a streamed comparison of two tenants at one revision. It looks up each tuple
// of one tenant in the other, first those of the old one. Not safe for concurrent use.
type TenantDiff struct {
	page  *page      // of the old tenant
	sides [2]Reading // of the old and the new tenant
	at    int        // the side being read; len(sides) = the end
}

// DiffTenants compares the tuples of two tenants at the latest revision. Expired ones do not
// count.
func (s *Service) DiffTenants(ctx context.Context, r DiffTenantsRequest) (*TenantDiff, error) {
	name, err := s.tenantName(ctx, r.New)
	if err != nil {
		return nil, asNewTenant(err)
	}
	query := newDigest("diff tenants")
	query.add(r.Old, r.New)
	p, err := s.page(ctx, r.Old, Consistency{Mode: Latest}, r.Cursor, query.sum())
	if err != nil {
		return nil, err
	}
	other := *p
	if other.view, err = s.node.Store().View(name, p.view.Revision()); err != nil {
		return nil, asNewTenant(s.viewError(err))
	}
	d := &TenantDiff{page: p}
	for i, p := range []*page{p, &other} {
		d.sides[i] = Reading{page: p, task: task{scheduler: s.scheduler}}
	}
	return d, d.resume(p.position)
}

func asNewTenant(err error) error {
	if e, ok := err.(*Error); ok && e.Field == "tenant" {
		moved := *e
		moved.Field = "new_tenant"
		return &moved
	}
	return err
}

// position returns where the comparison continues: the side and its last tuple.
func (d *TenantDiff) position() []byte {
	position := []byte{byte(d.at)}
	if side := &d.sides[d.at]; side.hasLast {
		position = append(position, side.last.String()...)
	}
	return position
}

// resume is the inverse of place.
func (d *TenantDiff) resume(position []byte) error {
	if len(position) == 0 {
		return nil
	}
	d.at = int(position[0])
	if len(position) == 1 {
		return nil
	}
	t, err := tuple.ParseTuple(string(position[1:]))
	if err != nil {
		return internal(fmt.Errorf("cursor of a comparison: %w", err))
	}
	d.sides[d.at].last, d.sides[d.at].hasLast = t.Key(), true
	return nil
}

// Next returns the next differences. There may be none although more follow: Cursor is "" at
// the end.
func (d *TenantDiff) Next(ctx context.Context) ([]Difference, error) {
	var out []Difference
	for read, size := 0, 0; d.at < len(d.sides); d.at++ {
		side, other := &d.sides[d.at], &d.sides[1-d.at]
		err := side.Each(ctx, func(t tuple.Tuple) bool {
			read++
			same, ok := other.stored(t.Key())
			switch {
			case ok && (same == t || d.at == 1): // equal, or among the differences of the old side
				return read < diffStep
			case d.at == 1:
				out = append(out, Difference{New: &t})
			case ok:
				out = append(out, Difference{&t, &same})
			default:
				out = append(out, Difference{Old: &t})
			}
			size += t.Size() + same.Size()
			return len(out) < diffBatch && size < diffBytes && read < diffStep
		})
		if err != nil || !side.done {
			return out, err
		}
	}
	return out, nil
}

// stored returns the tuple with that key, unless it has expired.
func (r *Reading) stored(k tuple.Key) (tuple.Tuple, bool) {
	t, ok := r.page.view.Stored(k)
	return t, ok && (t.Expires == 0 || t.Expires > r.page.now)
}

// Cursor returns a cursor that continues after the last result of Next, "" at the end.
func (d *TenantDiff) Cursor() string {
	if d.at == len(d.sides) {
		return ""
	}
	return d.page.cursor(d.position())
}
