package native

import (
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/audit"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	maxAuditToken     = 4 << 10     // bytes; a token has a part for each node that was ever a member
	auditPollInterval = time.Second // between two looks for new records
)

// An auditServer is pemba.v1.AuditService.
type auditServer struct {
	pembav1.UnimplementedAuditServiceServer
	base
}

// ReadAuditTrail streams records.
func (s *auditServer) ReadAuditTrail(r *pembav1.ReadAuditTrailRequest, stream grpc.ServerStreamingServer[pembav1.ReadAuditTrailResponse]) error {
	query, err := auditQueryOf(r)
	if err != nil {
		return err
	}
	ctx := stream.Context()
	var missing []string
	for sent := (time.Time{}); ; {
		guard.SetResumeToken(ctx, query.From)
		page, err := s.service.Audit(ctx, query)
		if err != nil {
			return err
		}
		if len(page.Records) > 0 || time.Since(sent) >= s.heartbeat || !slices.Equal(missing, page.Missing) {
			if err := stream.Send(protoAudit(page)); err != nil {
				return err
			}
			sent, missing = time.Now(), page.Missing
		}
		query.From = page.Next
		if !page.End {
			continue
		}
		if !r.GetFollow() {
			return nil
		}
		select {
		case <-time.After(auditPollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func auditQueryOf(r *pembav1.ReadAuditTrailRequest) (audit.Query, error) {
	q := audit.Query{Tenant: r.GetTenant(), Caller: r.GetCaller(), From: r.GetFrom()}
	if len(q.From) > maxAuditToken {
		return q, tooLong("from", len(q.From), maxAuditToken)
	}
	if r.GetObject() != nil {
		o := objectOf(r.GetObject())
		if err := o.Validate("object"); err != nil {
			return q, tupleFieldError("object", err)
		}
		q.Object = o.String()
	}
	for _, f := range []struct {
		name string
		from *timestamppb.Timestamp
		to   *time.Time
	}{{"since", r.GetSince(), &q.Since}, {"until", r.GetUntil(), &q.Until}} {
		if f.from == nil {
			continue
		}
		if *f.to = f.from.AsTime(); f.from.CheckValid() != nil || f.to.Year() < 1970 || f.to.Year() > 2261 {
			return q, invalid(f.name, f.to.Format(time.RFC3339Nano), "a time between 1970 and 2261")
		}
	}
	return q, nil
}

func protoAudit(p *audit.Page) *pembav1.ReadAuditTrailResponse {
	out := &pembav1.ReadAuditTrailResponse{Token: p.Next, MissingNodes: p.Missing}
	for i := range p.Records {
		out.Records = append(out.Records, protoRecord(&p.Records[i]))
	}
	return out
}

var auditKinds = map[audit.Kind]pembav1.AuditRecord_Kind{
	audit.KeysFile: pembav1.AuditRecord_KIND_KEYS_FILE,
	audit.Write:    pembav1.AuditRecord_KIND_WRITE, audit.CreateTenant: pembav1.AuditRecord_KIND_CREATE_TENANT,
	audit.DeleteTenant: pembav1.AuditRecord_KIND_DELETE_TENANT, audit.Recover: pembav1.AuditRecord_KIND_RECOVER,
	audit.Refused: pembav1.AuditRecord_KIND_REFUSED, audit.Gap: pembav1.AuditRecord_KIND_GAP,
	audit.Replica: pembav1.AuditRecord_KIND_COPY, audit.Export: pembav1.AuditRecord_KIND_EXPORT,
	audit.Backup: pembav1.AuditRecord_KIND_BACKUP, audit.Credential: pembav1.AuditRecord_KIND_CREDENTIAL,
}

func protoRecord(r *audit.Record) *pembav1.AuditRecord {
	out := &pembav1.AuditRecord{
		Id: r.ID, Kind: auditKinds[r.Kind], Time: timestamppb.New(r.Time), Revision: r.Revision, Tenant: r.Tenant, Caller: r.Caller, Address: r.Address,
		RequestId: r.RequestID, Deleted: protoTuples(r.Deleted), Written: protoTuples(r.Written), RecordKeys: r.Records, Schema: r.Schema, Event: r.Event,
		AfterRevision: r.After, TokenBefore: r.TokenBefore, TokenAfter: r.TokenAfter,
	}
	if r.Count > 0 { // a call
		out.Refused = &pembav1.RefusedCall{NodeId: r.Node, Method: r.Method, Code: r.Code, Reason: r.Reason, Message: r.Message, Count: uint64(r.Count)}
		if !r.Last.IsZero() {
			out.Refused.LastTime = timestamppb.New(r.Last)
		}
	}
	if r.Kind == audit.KeysFile {
		out.KeysFile = &pembav1.KeysFileChange{NodeId: r.Node, Message: r.Message}
	}
	return out
}

// protoTuples translates tuples from the trail, which were valid when they were written.
func protoTuples(texts []string) []*pembav1.Tuple {
	var out []*pembav1.Tuple
	for _, text := range texts {
		t, _ := tuple.ParseTuple(text)
		out = append(out, protoTuple(t))
	}
	return out
}
