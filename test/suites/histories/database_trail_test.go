//go:build linux && external

package histories

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// inspectTrail verifies the default tenant's audit trail. The trail must be the same on all nodes. It must
// also agree with the clients' writes, with the log, and with the trail of a Raft cluster that receives the
// same writes.
func inspectTrail(ctx context.Context, t *testing.T, r *run, v *verifier) []string {
	trail := awaitTrail(ctx, t, r.cluster, 0, v.last)
	for i, n := range r.cluster.nodes[1:] {
		v.report("audit trail of "+n.name(), differentRecords(awaitTrail(ctx, t, r.cluster, i+1, v.last), trail))
	}
	v.report("request ID", v.wrongRequestIDs(trail))
	if v.log != nil {
		v.report("audit trail", v.unrecordedChanges(trail))
	}
	v.report("audit trail of Raft", compareWithRaft(ctx, t, r, trail))
	return v.findings
}

// awaitTrail waits until a node's trail has a record of the revision last. It returns the records of the
// clients' writes to the default tenant up to that revision, in the order in which they took effect.
func awaitTrail(ctx context.Context, t *testing.T, c *cluster, node int, last uint64) (records []*pb.AuditRecord) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	harness.NoError(t, retryUntil(ctx, func() error {
		records = nil
		stream, err := pb.NewAuditServiceClient(c.conns[node]).ReadAuditTrail(ctx, &pb.ReadAuditTrailRequest{Tenant: "default"})
		for err == nil {
			var reply *pb.ReadAuditTrailResponse
			reply, err = stream.Recv()
			records = append(records, reply.GetRecords()...)
		}
		if !errors.Is(err, io.EOF) {
			return err
		}
		if !slices.ContainsFunc(records, func(r *pb.AuditRecord) bool { return r.GetRevision() == last }) {
			return fmt.Errorf("the audit trail of node %d has no record of revision %d", node+1, last)
		}
		return nil
	}))
	records = slices.DeleteFunc(records, func(r *pb.AuditRecord) bool {
		return r.GetKind() != pb.AuditRecord_KIND_WRITE || r.GetRevision() > last || r.GetSchema() != ""
	})
	slices.SortStableFunc(records, func(a, b *pb.AuditRecord) int { return cmp.Compare(a.GetRevision(), b.GetRevision()) })
	return records
}

// differentRecords describes the first difference between two trails.
func differentRecords(got, want []*pb.AuditRecord) []string {
	for i := range min(len(got), len(want)) {
		if !proto.Equal(got[i], want[i]) {
			return []string{fmt.Sprintf("record %d: got %v, want %v", i, got[i], want[i])}
		}
	}
	if len(got) != len(want) {
		return []string{fmt.Sprintf("got %d records, want %d", len(got), len(want))}
	}
	return nil
}

func (h *history) writesByRequestID() map[string]*write {
	writes := map[string]*write{}
	for _, w := range h.writes {
		writes[w.request.GetRequestId()] = w
	}
	return writes
}

// wrongRequestIDs finds requests that have two records, or a record that contradicts their outcome.
func (v *verifier) wrongRequestIDs(trail []*pb.AuditRecord) []string {
	var out []string
	writes := v.history.writesByRequestID()
	recordedAt := map[string]uint64{}
	for _, r := range trail {
		id := r.GetRequestId()
		w := writes[id]
		switch {
		case id == "": // A node has deleted expired tuples.
		case recordedAt[id] != 0:
			out = append(out, fmt.Sprintf("%s takes effect at revision %d and again at %d", id, recordedAt[id], r.GetRevision()))
		case w == nil:
			out = append(out, fmt.Sprintf("no client has sent %s", id))
		case w.outcome == rejected || (w.outcome == done && w.rev != r.GetRevision()):
			out = append(out, fmt.Sprintf("%s takes effect at revision %d, but its client knows it as %v at %d", id, r.GetRevision(), w.outcome, w.rev))
		}
		recordedAt[id] = r.GetRevision()
	}
	return out
}

// unrecordedChanges finds the first revision at which the records do not add up to the same tuples as the log.
// It ignores tuples that expire, because their removal need not be recorded.
func (v *verifier) unrecordedChanges(trail []*pb.AuditRecord) []string {
	logged, recorded := map[tuple.Key]content{}, map[tuple.Key]content{}
	isIgnored := func(_ tuple.Key, c content) bool { return !c.present || c.expires != 0 }
	for _, r := range v.log {
		maps.Copy(logged, r.changes)
		for ; len(trail) > 0 && trail[0].GetRevision() <= r.rev; trail = trail[1:] {
			for _, t := range trail[0].GetDeletedTuples() {
				delete(recorded, tuplepb.From(t).Key())
			}
			for _, t := range trail[0].GetWrittenTuples() {
				recorded[tuplepb.From(t).Key()] = contentOf(tuplepb.From(t))
			}
		}
		maps.DeleteFunc(logged, isIgnored)
		maps.DeleteFunc(recorded, isIgnored)
		if !maps.Equal(logged, recorded) {
			return []string{fmt.Sprintf("the records up to revision %d do not add up to the log, whose changes there are %v", r.rev, r.changes)}
		}
	}
	return nil
}

// compareWithRaft replays the recorded writes in order on a new Raft cluster, and compares the two audit
// trails. It skips the writes to documents, folders and groups, because some of their tuples have expired by
// now.
func compareWithRaft(ctx context.Context, t *testing.T, r *run, trail []*pb.AuditRecord) []string {
	raft, err := launch(ctx, t.TempDir(), setup{program: r.program, nodes: 1})
	harness.NoError(t, err)
	defer raft.close()
	_, err = pb.NewSchemaServiceClient(raft.conns[0]).WriteSchema(ctx, &pb.WriteSchemaRequest{Schema: schemaText})
	harness.NoError(t, err)
	writes := r.history.writesByRequestID()
	var got []*pb.AuditRecord
	var last uint64
	for _, record := range trail {
		w := writes[record.GetRequestId()]
		if w == nil || inWorld(w.updates[0].key.Object.Type) {
			continue
		}
		// The original ID may be too old by now.
		request := newWrite("", w.request.GetUpdates()...)
		// The replay is serial, so it also verifies each check on the state just before its write.
		request.Preconditions = w.request.GetPreconditions()
		reply, err := pb.NewTupleServiceClient(raft.conns[0]).Write(ctx, request)
		if err != nil {
			return []string{fmt.Sprintf("Raft refuses the write of the record %v: %v", record, err)}
		}
		last = harness.Must(revisionOf(reply.GetConsistencyToken()))
		got = append(got, record)
	}
	return differentRecords(comparableParts(got), comparableParts(awaitTrail(ctx, t, raft, 0, last)))
}

// comparableParts returns copies of the records that can be compared across runs. Each field that varies from
// run to run is reduced to whether it is set.
func comparableParts(records []*pb.AuditRecord) (out []*pb.AuditRecord) {
	for _, r := range records {
		r = proto.CloneOf(r)
		for _, field := range []*string{&r.Id, &r.CallerAddress, &r.RequestId, &r.CorrelationId, &r.StartToken, &r.EndToken} {
			*field = fmt.Sprint(*field != "")
		}
		r.EventTime = nil
		r.Revision = 0
		out = append(out, r)
	}
	return out
}
