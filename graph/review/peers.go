package review

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// findPeers groups the subjects that are reachable from an object into classes of peers, numbered from 1. Two
// subjects are peers if their tuples are identical except for the subject ID, as is usual for the members of
// a team. Peers have the same paths, so one search serves the whole class.
//
// A subject that is missing from the result has no peer. After maxReads reads, findPeers gives up and returns
// no classes.
func (b *builder) findPeers(ctx context.Context, object tuple.Object, maxReads int) (classes map[tuple.Subject]int, err error) {
	// Build the classes by partition refinement. Each tuple moves its subject to a new class, which is
	// determined by the subject's current class and the tuple. The map below records these transitions.
	type step struct {
		class int
		tuple tuple.Tuple
	}
	classes = map[tuple.Subject]int{}
	steps := map[step]int{}

	// Collect the objects that paths may pass through. They cannot be peers, and are removed from the classes
	// at the end.
	unique := []tuple.Object{object}
	queue := []tuple.Object{object}
	isQueued := map[tuple.Object]bool{object: true}

	// On return, stop counting the memory used by this search.
	defer func(bytes int) { b.bytes = bytes }(b.bytes)

	reads := 0
	// countRead counts one read. It returns errTooManyReads at the limit. Any other error aborts the review.
	countRead := func() error {
		reads++
		switch {
		case reads > maxReads:
			return errTooManyReads
		case reads%256 == 0:
			return b.pause(ctx)
		}
		return nil
	}

	for i := 0; i < len(queue) && err == nil; i++ {
		scanErr := b.view.Scan(tuple.Filter{Type: queue[i].Type, ID: queue[i].ID}, nil, countRead, func(t tuple.Tuple) bool {
			subject := t.Subject
			if !subject.IsWildcard() && !isQueued[subject.Object()] {
				isQueued[subject.Object()] = true
				queue = append(queue, subject.Object())
			}

			if unique[len(unique)-1] != t.Object {
				unique = append(unique, t.Object)
			}
			if subject.Relation != "" {
				unique = append(unique, subject.Object())
			} else if !subject.IsWildcard() {
				t.Subject.ID = ""
				next := step{classes[subject], t}
				if steps[next] == 0 {
					steps[next] = len(steps) + 1
				}
				classes[subject] = steps[next]
			}

			err = cmp.Or(b.grow(tupleBytes), countRead())
			return err == nil
		})
		err = cmp.Or(err, scanErr, countRead())
	}

	if errors.Is(err, errTooManyReads) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	for _, o := range unique {
		delete(classes, tuple.Subject{Type: o.Type, ID: o.ID})
	}
	return classes, nil
}

// errTooManyReads ends a search for peers that would cost more than it saves.
var errTooManyReads = errors.New("too many reads")

// copyPaths gives the row a copy of its peer's paths, with the peer's subject replaced by the row's subject.
func (b *builder) copyPaths(row, peer *Row) error {
	row.Paths = slices.Clone(peer.Paths)
	row.HasMorePaths = peer.HasMorePaths
	size := 0
	for i := range row.Paths {
		p := &row.Paths[i]
		p.Tuples = slices.Clone(p.Tuples)
		for j, index := range p.Tuples {
			if t := b.out.Tuples[index]; t.Subject == peer.Subject {
				t.Subject = row.Subject
				p.Tuples[j] = b.indexOf(&t)
			}
		}
		size += p.bytes()
	}
	return b.grow(size)
}
