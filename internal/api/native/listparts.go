package native

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/internal/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Sizes of the messages of a list, in results: a small one first, so that it arrives early,
// then larger ones, which cost less per result.
const (
	firstListPart  = 16
	listPartGrowth = 4
	maxListPart    = 512
)

// sendList sends the results, at least one message; or only how many there are.
func sendList[R any](ctx context.Context, list *authz.List, countOnly bool,
	fill func(*R, authz.Listed), send func([]*R, authz.ListCount) error) error {
	if countOnly {
		n, err := list.Count(ctx)
		if err != nil {
			return err
		}
		return send(nil, n)
	}
	var n authz.ListCount
	var part listPart[R]
	var failed error
	err := list.Each(ctx, func(r authz.Listed) bool {
		n.Add(&r)
		fill(part.add(), r)
		if part.isFull() {
			failed = send(part.take(), n)
		}
		return failed == nil
	})
	switch {
	case failed != nil:
		return failed
	case err != nil:
		return err
	}
	return send(part.take(), n)
}

// listPart collects the results of one message after the other. It uses their memory again, because
// the guard has encoded or copied a message when its send returns.
type listPart[R any] struct {
	results []*R // as many as the message holds
	used    int
}

// add returns where the next result belongs. The caller must set all its fields.
func (p *listPart[R]) add() *R {
	if p.used == 0 {
		size := max(firstListPart, min(listPartGrowth*len(p.results), maxListPart))
		buffer := make([]R, size-len(p.results))
		p.results = slices.Grow(p.results, len(buffer))
		for i := range buffer {
			p.results = append(p.results, &buffer[i])
		}
	}
	p.used++
	return p.results[p.used-1]
}

func (p *listPart[R]) isFull() bool { return p.used == len(p.results) }

// take returns what has been collected. It is valid until the next add.
func (p *listPart[R]) take() []*R {
	results := p.results[:p.used]
	p.used = 0
	return results
}

func (s *permissionServer) listedObject(to *pembav1.ListedObject, r authz.Listed) {
	if r.Err != nil {
		*to = pembav1.ListedObject{Id: r.ID, Error: s.itemError("", r.Err)}
		return
	}
	to.Id, to.Decision, to.MissingContext, to.Error = r.ID, decisionOf(r.Decision), r.Missing, nil
}

func (s *permissionServer) listedSubject(to *pembav1.ListedSubject, r authz.Listed) {
	if r.Err != nil {
		*to = pembav1.ListedSubject{Id: r.ID, Error: s.itemError("", r.Err)}
		return
	}
	to.Id, to.Decision, to.MissingContext, to.Error = r.ID, decisionOf(r.Decision), r.Missing, nil
}
