package native

import (
	"context"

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
	fill func(*R, *authz.Listed), send func([]*R, authz.ListCount) error) error {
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
		fill(part.add(), &r)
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

// listPart collects the results of one message after the other. A message's
// results are one piece of memory, and not used again: gRPC may hold them.
type listPart[R any] struct {
	results []*R
	buffer  []R
	size    int // of the last message's buffer
}

// add returns where a further result belongs.
func (p *listPart[R]) add() *R {
	if len(p.buffer) == 0 {
		p.size = max(firstListPart, min(listPartGrowth*p.size, maxListPart))
		p.results, p.buffer = make([]*R, 0, p.size), make([]R, p.size)
	}
	r := &p.buffer[0]
	p.results, p.buffer = append(p.results, r), p.buffer[1:]
	return r
}

func (p *listPart[R]) isFull() bool { return len(p.buffer) == 0 }

// take returns what has been collected.
func (p *listPart[R]) take() []*R {
	results := p.results
	p.results, p.buffer = nil, nil
	return results
}

func (s *permissionServer) listedObject(to *pembav1.ListedObject, r *authz.Listed) {
	if to.Id = r.ID; r.Err != nil {
		to.Error = s.itemError("", r.Err)
		return
	}
	to.Decision, to.MissingContext = decisionOf(r.Decision), r.Missing
}

func (s *permissionServer) listedSubject(to *pembav1.ListedSubject, r *authz.Listed) {
	if to.Id = r.ID; r.Err != nil {
		to.Error = s.itemError("", r.Err)
		return
	}
	to.Decision, to.MissingContext = decisionOf(r.Decision), r.Missing
}
