package native

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A list is streamed in parts, one per message. The first part has only firstListPart results, so that it
// arrives early. Each later part is listPartGrowth times as large as the previous part, up to maxListPart
// results, because large messages cost less per result.
const (
	firstListPart  = 16
	listPartGrowth = 4
	maxListPart    = 512
)

// A listRequest is the request of ListObjects or ListSubjects.
type listRequest interface {
	GetCountOnly() bool
	GetLimit() uint32
}

// sendList streams the results of a list in parts. The fill function converts one result. The send function
// receives each part with the running totals, and is called at least once. If the request sets count_only,
// only the final totals are sent.
func sendList[R any](ctx context.Context, list *authz.List, request listRequest,
	fill func(*R, authz.Listed), send func([]*R, authz.ListCount) error) error {
	if request.GetCountOnly() {
		n, err := list.Count(ctx)
		if err != nil {
			return err
		}
		return send(nil, n)
	}

	var n authz.ListCount
	var part listPart[R]
	var sendErr error
	err := list.Each(ctx, func(listed authz.Listed) bool {
		n.Add(&listed)
		fill(part.add(), listed)
		// Hold back the last result of a page for the final message, whose cursor tells the client whether
		// more results follow.
		if part.isFull() && n.Results != int64(request.GetLimit()) {
			sendErr = send(part.take(), n)
		}
		return sendErr == nil
	})
	switch {
	case sendErr != nil:
		return sendErr
	case err != nil:
		return err
	}

	return send(part.take(), n)
}

// A listPart collects the results for the next message of a list. The same memory is reused for every
// message. That is safe because Send encodes or copies a message before it returns.
type listPart[R any] struct {
	// results has one element for each result that fits into the current message.
	results []*R
	// used is the number of results collected so far.
	used int
}

// add returns the element that receives the next result. The element may hold an earlier result, so
// the caller must set all its fields.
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

// take returns the collected results and empties the part. They are valid until the next call of add.
func (p *listPart[R]) take() []*R {
	results := p.results[:p.used]
	p.used = 0
	return results
}

func (s *permissionServer) fillObject(out *pembav1.ListedObject, listed authz.Listed) {
	if listed.Err != nil {
		*out = pembav1.ListedObject{Id: listed.ID, Error: s.itemError("", listed.Err)}
		return
	}
	out.Id = listed.ID
	out.Decision = decisionOf(listed.Decision)
	out.MissingContext = listed.Missing
	out.Error = nil
}

func (s *permissionServer) fillSubject(out *pembav1.ListedSubject, listed authz.Listed) {
	if listed.Err != nil {
		*out = pembav1.ListedSubject{Id: listed.ID, Error: s.itemError("", listed.Err), ExcludedIds: listed.Excluded}
		return
	}
	out.Id = listed.ID
	out.ExcludedIds = listed.Excluded
	out.Decision = decisionOf(listed.Decision)
	out.MissingContext = listed.Missing
	out.Error = nil
}
