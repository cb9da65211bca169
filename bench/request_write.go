package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// liveWrites bounds the test data on the server. After this many writes, a caller alternates between writing
// new tuples and deleting its oldest ones.
const liveWrites = 32

// writeRequest writes the tuples of a Scratch and deletes them again in later requests.
type writeRequest struct {
	*scratchWriter
	client  pb.TupleServiceClient
	scratch *Scratch
	batch   int
	message *pb.WriteRequest
}

// deletes reports whether the next request deletes tuples.
func (r *writeRequest) deletes() bool { return r.touched-r.deleted > liveWrites }

func (r *writeRequest) prepare() {
	op := pb.Update_OPERATION_TOUCH
	n := r.touched
	if r.deletes() {
		op = pb.Update_OPERATION_DELETE
		n = r.deleted
	}
	r.message = &pb.WriteRequest{Tenant: r.scratch.tenant, Updates: make([]*pb.Update, r.batch), RequestId: uuid.Must(uuid.NewV7()).String()}
	for i := range r.message.Updates {
		r.message.Updates[i] = &pb.Update{Operation: op, Tuple: tuplepb.Tuple(r.scratch.tuple(r.scratchWriter, n*r.batch+i))}
	}
}

func (r *writeRequest) do(ctx context.Context, due time.Time, tally *stats) error {
	if _, err := r.client.Write(ctx, r.message); err != nil {
		if !r.deletes() && !isRejected(err) && (ctx.Err() != nil || failover.IsTemporary(err)) {
			r.unknown = &client.WriteRequest{Tenant: r.message.Tenant, RequestID: r.message.RequestId}
			for _, u := range r.message.Updates {
				r.unknown.Touch = append(r.unknown.Touch, tuplepb.From(u.Tuple))
			}
		}
		return err
	}
	r.unknown = nil
	if r.deletes() {
		r.deleted++
	} else {
		r.touched++
	}
	tally.recordResponse(due, r.batch)
	return nil
}

func (r *writeRequest) String() string {
	return fmt.Sprintf("write of %d tuples", r.batch)
}
