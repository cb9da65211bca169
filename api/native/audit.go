package native

import (
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/wait"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxAuditToken limits the size of an audit trail cursor, in bytes. A cursor has an entry for every node
	// that was ever a member of the cluster.
	maxAuditToken = 4 << 10
	// auditPollInterval is how often a stream that follows the trail looks for new records.
	auditPollInterval = time.Second
	// maxAuditLimit is the largest number of records that a client may request as one page.
	maxAuditLimit = 1000
)

// An auditServer implements pemba.v1.AuditService.
type auditServer struct {
	pembav1.UnimplementedAuditServiceServer
	base
}

// ReadAuditTrail streams the audit records that match the request. If the request has a limit, it sends a
// single page. Otherwise it reads to the end of the trail. In follow mode, it then waits for new records.
func (s *auditServer) ReadAuditTrail(r *pembav1.ReadAuditTrailRequest, stream grpc.ServerStreamingServer[pembav1.ReadAuditTrailResponse]) error {
	query, err := auditQueryOf(r)
	if err != nil {
		return err
	}

	ctx := stream.Context()
	if query.Limit > 0 {
		page, err := s.service.Audit(ctx, query)
		if err != nil {
			return err
		}
		return stream.Send(AuditResponse(page, r))
	}

	var missing []string
	for lastSent := (time.Time{}); ; {
		guard.SetResumeToken(ctx, query.From)
		page, err := s.service.Audit(ctx, query)
		if err != nil {
			return err
		}

		// Skip empty pages unless there is a reason to send one: a heartbeat is due, the stream is ending, or
		// the set of unreachable nodes has changed.
		isLast := page.End && !r.GetFollow()
		isHeartbeatDue := time.Since(lastSent) >= s.heartbeat
		if len(page.Records) > 0 || isHeartbeatDue || isLast || !slices.Equal(missing, page.Missing) {
			if err := stream.Send(AuditResponse(page, r)); err != nil {
				return err
			}
			lastSent = time.Now()
			missing = page.Missing
		}

		query.From = page.Next
		if !page.End {
			continue
		}
		if !r.GetFollow() {
			return nil
		}
		if !wait.Sleep(ctx, auditPollInterval) {
			return ctx.Err()
		}
	}
}

func auditQueryOf(r *pembav1.ReadAuditTrailRequest) (audit.Query, error) {
	q := audit.Query{Tenant: r.GetTenant(), Caller: r.GetCaller(), From: r.GetCursor(), NewestFirst: r.GetNewestFirst(), Limit: int(r.GetLimit())}
	switch {
	case len(q.From) > maxAuditToken:
		return q, tooLong("cursor", len(q.From), maxAuditToken)
	case q.Limit > maxAuditLimit:
		return q, invalid("limit", strconv.Itoa(q.Limit), "ask for at most 1,000 records at a time")
	case r.GetFollow() && (q.NewestFirst || q.Limit > 0):
		return q, invalid("follow", "true", "omit newest_first and limit")
	}

	if r.GetObject() != nil {
		o := objectOf(r.GetObject())
		if err := o.Validate("object"); err != nil {
			return q, tupleFieldError("", err)
		}
		q.Object = o.String()
	}

	for _, f := range []struct {
		name      string
		timestamp *timestamppb.Timestamp
		target    *time.Time
	}{{"start_time", r.GetStartTime(), &q.Since}, {"end_time", r.GetEndTime(), &q.Until}} {
		if f.timestamp == nil {
			continue
		}
		*f.target = f.timestamp.AsTime()
		// Times after 2261 would overflow an int64 of Unix nanoseconds.
		if f.timestamp.CheckValid() != nil || f.target.Year() < 1970 || f.target.Year() > 2261 {
			return q, invalid(f.name, f.target.Format(time.RFC3339Nano), "a time between 1970 and 2261")
		}
	}
	return q, nil
}

// AuditResponse converts a page of the audit trail to a response. The request r determines which tuples of
// each record are included. If r is nil, all tuples are included.
func AuditResponse(p *audit.Page, r *pembav1.ReadAuditTrailRequest) *pembav1.ReadAuditTrailResponse {
	out := &pembav1.ReadAuditTrailResponse{Cursor: p.Next, UnreachableNodeIds: p.Missing, CaughtUp: p.End}
	for _, record := range p.Records {
		var moreDeleted, moreWritten uint32
		record.Deleted, moreDeleted = selectTuples(record.Deleted, r)
		record.Written, moreWritten = selectTuples(record.Written, r)
		translated := protoRecord(&record)
		translated.OmittedDeletedCount, translated.OmittedWrittenCount = moreDeleted, moreWritten
		out.Records = append(out.Records, translated)
	}
	return out
}

// selectTuples shortens a record's list of tuples to the request's max_tuples, and reports how many tuples it
// left out. If the request also names an object, only tuples about that object are kept. If max_tuples is not
// set, all tuples are kept.
func selectTuples(all []string, r *pembav1.ReadAuditTrailRequest) (selected []string, more uint32) {
	if r.GetMaxTuples() == 0 {
		return all, 0
	}
	object := objectOf(r.GetObject()).String()
	for _, text := range all {
		if len(selected) < int(r.GetMaxTuples()) && (r.GetObject() == nil || audit.IsAbout(text, object)) {
			selected = append(selected, text)
		}
	}
	return selected, uint32(len(all) - len(selected))
}

var auditKinds = map[audit.Kind]pembav1.AuditRecord_Kind{
	audit.KeysFile:     pembav1.AuditRecord_KIND_KEYS_FILE,
	audit.Write:        pembav1.AuditRecord_KIND_WRITE,
	audit.CreateTenant: pembav1.AuditRecord_KIND_CREATE_TENANT,
	audit.DeleteTenant: pembav1.AuditRecord_KIND_DELETE_TENANT,
	audit.Recover:      pembav1.AuditRecord_KIND_RECOVER,
	audit.TimeChange:   pembav1.AuditRecord_KIND_TIME_RESET,
	audit.Rejected:     pembav1.AuditRecord_KIND_REJECTED,
	audit.Gap:          pembav1.AuditRecord_KIND_GAP,
	audit.Replica:      pembav1.AuditRecord_KIND_REPLICATE,
	audit.Export:       pembav1.AuditRecord_KIND_EXPORT,
	audit.Backup:       pembav1.AuditRecord_KIND_BACKUP,
	audit.Credential:   pembav1.AuditRecord_KIND_CREDENTIAL,
}

func protoRecord(record *audit.Record) *pembav1.AuditRecord {
	out := &pembav1.AuditRecord{
		Id:               record.ID,
		Kind:             auditKinds[record.Kind],
		EventTime:        timestamppb.New(record.Time),
		Revision:         record.Revision,
		Tenant:           record.Tenant,
		Caller:           record.Caller,
		CallerAddress:    record.Address,
		RequestId:        record.RequestID,
		DeletedTuples:    protoTuples(record.Deleted),
		WrittenTuples:    protoTuples(record.Written),
		RecordKeys:       record.Records,
		Schema:           record.Schema,
		IamEvent:         record.Event,
		GapStartRevision: record.After,
		StartToken:       record.TokenBefore,
		EndToken:         record.TokenAfter,
		Checks:           protoChecks(record.Checks),
		MetadataJson:     record.Metadata,
		CorrelationId:    record.CorrelationID,
	}

	if record.Kind == audit.Write {
		out.MetadataComplete = !record.IsMetadataCut
		out.ContextsComplete = !record.HasOmittedContexts
	}

	// Count is positive only in records that describe API calls.
	if record.Count > 0 {
		out.Call = &pembav1.AuditCall{
			NodeId:      record.Node,
			Method:      record.Method,
			CodeName:    record.Code,
			ErrorReason: record.Reason,
			Message:     record.Message,
			Count:       uint64(record.Count),
		}
		if !record.Last.IsZero() {
			out.Call.LastTime = timestamppb.New(record.Last)
		}
	} else {
		out.ChangeReason = record.Reason
	}

	if record.Kind == audit.TimeChange {
		out.TimeResetMessage = record.Message
	}
	if record.Kind == audit.KeysFile {
		out.KeysFile = &pembav1.KeysFileChange{NodeId: record.Node, Message: record.Message}
	}
	return out
}

// protoTuples parses the tuples of an audit record and converts them to messages. It ignores parse
// errors, because the tuples were validated when they were written.
func protoTuples(texts []string) []*pembav1.Tuple {
	var out []*pembav1.Tuple
	for _, text := range texts {
		t, _ := tuple.ParseTuple(text)
		out = append(out, tuplepb.Tuple(t))
	}
	return out
}

// protoChecks converts the checks of an audit record, which have the same text form as tuples.
func protoChecks(texts []string) (out []*pembav1.AuditCheck) {
	for _, check := range protoTuples(texts) {
		out = append(out, &pembav1.AuditCheck{Object: check.GetObject(), Permission: check.GetRelation(), Subject: check.GetSubject()})
	}
	return out
}
