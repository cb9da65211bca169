package store

import (
	"github.com/pemba-authz/pemba/tuple"
)

// An Effect describes what one accepted command changed. It is the same on every node, even when an
// entry is applied again after a restart. Only the order of Deleted may differ.
type Effect struct {
	Revision uint64
	// Index is the position of the command in its log entry.
	Index int
	// Incarnation is the incarnation of the cluster.
	Incarnation uint64
	// Time is the store's time after the command, in Unix nanoseconds.
	Time    int64
	Command *Command

	// Deleted holds the old values of the tuples that the command deleted or overwrote.
	Deleted []tuple.Tuple
	// Written holds the tuples that the command created, or whose caveat, context or expiry it changed.
	Written []tuple.Tuple
}

// OnEffect makes Apply call f for each command that succeeds, except for retries of a request that
// has already been applied. f must not keep the Effect or call the store. Call OnEffect before the
// first Apply.
func (s *Store) OnEffect(f func(*Effect)) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.onEffect = f
	s.effects = &effects{}
}

// ApplyWithEffects is like Apply, but also calls f for each successful command in the entry. Unlike OnEffect,
// it affects only this entry, so other entries do not pay the cost of collecting effects. It must not run
// concurrently with Apply.
func (s *Store) ApplyWithEffects(rev uint64, entry []byte, f func(*Effect)) []Outcome {
	s.OnEffect(f)
	defer func() {
		s.writeMu.Lock()
		defer s.writeMu.Unlock()
		s.onEffect, s.effects = nil, nil
	}()
	return s.Apply(rev, entry)
}

// effects collects the tuples for the Effect of the current command. The slices are reused for the
// next command.
type effects struct{ deleted, written []tuple.Tuple }

func (a *applier) noteDeleted(g *generation, ref uint32) {
	if a.effects != nil {
		a.effects.deleted = append(a.effects.deleted, View{g: g}.Tuple(g.value(g.versions.at(ref))))
	}
}

func (a *applier) noteWritten(t tuple.Tuple) {
	if a.effects != nil {
		a.effects.written = append(a.effects.written, t)
	}
}

// report passes the effect of c to the OnEffect callback, if c succeeded and was not a retry. i is the index
// of c in its entry. report then clears the collected tuples for the next command.
func (a *applier) report(i int, c *Command, out Outcome) {
	if a.effects == nil {
		return
	}

	e := a.effects
	if out.Code == OK && !out.Replayed {
		a.store.onEffect(&Effect{
			Revision:    a.rev,
			Index:       i,
			Incarnation: a.state.incarnation,
			Time:        a.state.time,
			Command:     c,
			Deleted:     e.deleted,
			Written:     e.written,
		})
	}

	clear(e.deleted)
	clear(e.written)
	e.deleted = e.deleted[:0]
	e.written = e.written[:0]
}
