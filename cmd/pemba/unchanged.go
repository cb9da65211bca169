package main

import (
	"cmp"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// maxGuardedBatch is the server's limit of preconditions in one write.
const maxGuardedBatch = 1000

// rowGuard makes writes fail if another caller has changed one of their relations since a token.
// A nil rowGuard guards nothing.
type rowGuard struct {
	since   string
	written map[guardedRow]string // the token of this command's last write
}

// guardedRow is a relation of an object.
type guardedRow struct {
	object   tuple.Object
	relation string
}

func rowOf(u *pb.Update) guardedRow {
	t := tupleFrom(u.GetTuple())
	return guardedRow{t.Object, t.Relation}
}

// preconditions returns one precondition for each update.
func (g *rowGuard) preconditions(updates ...*pb.Update) []*pb.Precondition {
	if g == nil {
		return nil
	}
	out := make([]*pb.Precondition, len(updates))
	for i, u := range updates {
		out[i] = &pb.Precondition{Condition: &pb.Precondition_RowUnchanged_{RowUnchanged: &pb.Precondition_RowUnchanged{
			Object: u.GetTuple().GetObject(), Relation: u.GetTuple().GetRelation(), Since: cmp.Or(g.written[rowOf(u)], g.since),
		}}}
	}
	return out
}

// wrote notes that updates took effect at a token, so that they do not conflict with later ones.
func (g *rowGuard) wrote(updates []*pb.Update, token string) {
	if g == nil {
		return
	}
	for _, u := range updates {
		g.written[rowOf(u)] = token
	}
}
