package authz

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

const (
	// diffBatch limits the differences that one call of Next returns.
	diffBatch = 256
	// diffBytes limits their total size. The last difference may exceed it.
	diffBytes = 1 << 20
	// diffStep limits the tuples that one call of Next reads. They take a fraction of a second.
	diffStep = 200_000
)

// A DiffTenantsRequest names two tenants to compare.
type DiffTenantsRequest struct {
	Old, New string
	// Cursor continues an earlier answer to the same request.
	Cursor string
}

// A Difference is a tuple that only one of two tenants or revisions has, or whose caveat or expiry
// differs between them.
type Difference struct {
	// Old and New are the two versions of the tuple. The side that lacks the tuple is nil.
	Old, New *tuple.Tuple
}

// A TenantDiff streams the differences between two tenants, each at a fixed revision. It first looks up each
// tuple of the old tenant in the new one, and then the reverse. It is not safe for concurrent use.
type TenantDiff struct {
	// page is the page of the old tenant, which also issues the cursors.
	page *page
	// newToken is the token of the new tenant's view.
	newToken string
	// sides reads the old tenant and the new tenant.
	sides [2]Reading
	// currentSide is the index of the side that is being read, or len(sides) at the end.
	currentSide int
}

// DiffTenants compares the latest tuples of two tenants. It ignores expired tuples.
func (s *Service) DiffTenants(ctx context.Context, r DiffTenantsRequest) (*TenantDiff, error) {
	newTenant, err := s.Tenant(ctx, r.New)
	if err != nil {
		return nil, newTenantError(err)
	}
	oldTenant, err := s.Tenant(ctx, r.Old)
	if err != nil {
		return nil, err
	}
	query := newDigest("diff tenants")
	query.add(r.Old, r.New)
	p, err := oldTenant.page(ctx, Consistency{Mode: Latest}, r.Cursor, query.sum())
	if err != nil {
		return nil, err
	}
	newToken, position, _ := bytes.Cut(p.position, []byte(" "))
	other := *p
	other.tenant = &newTenant
	switch {
	case newTenant.log.Source == oldTenant.log.Source:
		// Tenants in one log are compared at one revision.
		other.view, err = newTenant.log.Store().View(newTenant.name.stored, p.view.Revision())
		if err != nil {
			err = newTenant.viewError(err)
		}
	case r.Cursor == "":
		other.view, err = newTenant.view(ctx, Consistency{Mode: Latest})
	default:
		other.view, err = newTenant.view(ctx, Consistency{Mode: Exactly, Token: string(newToken)})
	}
	if err != nil {
		return nil, newTenantError(err)
	}
	d := &TenantDiff{page: p, newToken: newTenant.log.token(other.view)}
	for i, p := range []*page{p, &other} {
		d.sides[i] = Reading{page: p, task: task{scheduler: s.scheduler}}
	}
	return d, d.resume(position)
}

// newTenantError changes an error about the field "tenant", so that it names the field "new_tenant".
func newTenantError(err error) error {
	if e, ok := errors.AsType[*Error](err); ok && e.Field == "tenant" {
		moved := *e
		moved.Field = "new_tenant"
		return &moved
	}
	return err
}

// position encodes where the comparison continues, as the new tenant's token, a space, the side and the last
// tuple read from it.
func (d *TenantDiff) position() []byte {
	position := append([]byte(d.newToken+" "), byte(d.currentSide))
	if side := &d.sides[d.currentSide]; side.hasLast {
		position = append(position, side.last.String()...)
	}
	return position
}

// resume continues the comparison at a value that position has returned, without its token.
func (d *TenantDiff) resume(position []byte) error {
	if len(position) == 0 {
		return nil
	}
	d.currentSide = int(position[0])
	if len(position) == 1 {
		return nil
	}
	t, err := tuple.ParseTuple(string(position[1:]))
	if err != nil {
		return internal(fmt.Errorf("cursor of a comparison: %w", err))
	}
	d.sides[d.currentSide].last, d.sides[d.currentSide].hasLast = t.Key(), true
	return nil
}

// Next returns the next differences. The result may be empty although more differences follow. The
// comparison has ended when Cursor returns "".
func (d *TenantDiff) Next(ctx context.Context) ([]Difference, error) {
	var out []Difference
	// read counts the tuples that this call has read. size counts the bytes of the differences.
	var read, size int
	for ; d.currentSide < len(d.sides); d.currentSide++ {
		isNewSide := d.currentSide == 1
		side, other := &d.sides[d.currentSide], &d.sides[1-d.currentSide]
		err := side.Each(ctx, func(t tuple.Tuple) bool {
			read++
			counterpart, ok := other.stored(t.Key())
			switch {
			case ok && (counterpart == t || isNewSide):
				// The tuples are equal, or the pass over the old tenant has already reported them.
				return read < diffStep
			case isNewSide:
				out = append(out, Difference{New: &t})
			case ok:
				out = append(out, Difference{Old: &t, New: &counterpart})
			default:
				out = append(out, Difference{Old: &t})
			}
			size += t.Size() + counterpart.Size()
			return len(out) < diffBatch && size < diffBytes && read < diffStep
		})
		if err != nil || !side.done {
			return out, err
		}
	}
	return out, nil
}

// stored returns the tuple with the given key, unless it has expired.
func (r *Reading) stored(k tuple.Key) (tuple.Tuple, bool) {
	t, ok := r.page.view.Stored(k)
	return t, ok && (t.Expires == 0 || t.Expires > r.page.now)
}

// Cursor returns a cursor that continues after the last result of Next, or "" at the end.
func (d *TenantDiff) Cursor() string {
	if d.currentSide == len(d.sides) {
		return ""
	}
	return d.page.cursor(d.position())
}
