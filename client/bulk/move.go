package bulk

import (
	"context"
	"maps"
	"math"

	"github.com/pemba-authz/pemba/tuple"
)

// This file handles moves. A move replaces an object's only tuple in a single relation, for example to give a
// document a new parent folder. The server rejects the new tuple while the old one exists, so the deletion must not
// come later. If the deletion only revokes access, the safe order already puts it first. Otherwise both updates go
// into the same write.

// These are values of orderedUpdate.Step. Updates in stepRevoke only revoke access, and updates in stepMixed
// can both grant and revoke it.
const (
	stepRevoke = 0
	stepMixed  = 1
)

// stepLast is the step for updates with Update.IsLast, which are written after all others.
const stepLast = math.MaxInt

// tupleSetKey returns the key of t without its subject. Tuples with the same object and relation get the same
// result.
func tupleSetKey(t tuple.Tuple) tuple.Key { return tuple.Key{Object: t.Object, Relation: t.Relation} }

// findMoves fills in p.moves. Each such deletion must be in the same write as the tuple that replaces it.
// Only relations that allow one tuple per object can have moves, and the caller passes the update kinds for
// those relations.
func (p *Plan) findMoves(ctx context.Context, single []updateKind) error {
	mayMove := map[string]bool{}
	for _, kind := range single {
		deletionStep, hasDeletions := p.steps[updateKind{kind.objectType, kind.relation, OpDelete}]
		deletesFirst := deletionStep == stepRevoke && p.steps[kind] > stepRevoke
		if kind.op != OpDelete && hasDeletions && !deletesFirst {
			mayMove[kind.String()] = true
		}
	}
	if len(mayMove) == 0 {
		return nil
	}
	deletions := map[tuple.Key][]Update{}
	isWritten := map[tuple.Key]bool{}
	for u, err := range p.reread(ctx).filter(func(u Update) bool { return mayMove[kindOf(u).String()] }) {
		switch r := tupleSetKey(u.Tuple); {
		case err != nil:
			return err
		case u.Op == OpDelete:
			deletions[r] = append(deletions[r], u)
		case !u.IsLast:
			isWritten[r] = true
		}
	}
	maps.DeleteFunc(deletions, func(r tuple.Key, _ []Update) bool { return !isWritten[r] })
	p.moves = deletions
	return nil
}

// isMoveDeletion reports whether u deletes the old tuple of a move. Such a deletion must be in the same write
// as the next update, which adds the new tuple.
func (p *Plan) isMoveDeletion(u Update) bool {
	return u.Op == OpDelete && p.moves[tupleSetKey(u.Tuple)] != nil
}

// yieldInStep yields u if the plan writes it in the given step. For a move, it yields the deletion and the
// new tuple together, in stepMixed. It returns false if yield returned false.
func (p *Plan) yieldInStep(u Update, step int, yield func(Update, error) bool) bool {
	if u.IsLast {
		return step != stepLast || yield(u, nil)
	}
	deletions := p.moves[tupleSetKey(u.Tuple)]
	if deletions == nil {
		return p.steps[kindOf(u)] != step || yield(u, nil)
	}
	if step != stepMixed || u.Op == OpDelete {
		return true
	}
	for _, deletion := range deletions {
		if !yield(deletion, nil) {
			return false
		}
	}
	return yield(u, nil)
}
