package native

import (
	"bufio"
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/unixnano"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A reviewServer implements pemba.v1.ReviewService.
type reviewServer struct {
	pembav1.UnimplementedReviewServiceServer
	base
}

// Review streams an access review. It sends the summary first, before it searches the audit trail for the
// authors of tuples.
func (s *reviewServer) Review(r *pembav1.ReviewRequest, stream grpc.ServerStreamingServer[pembav1.ReviewResponse]) error {
	switch {
	case r.GetTarget() == nil && !r.GetWholeTenant():
		return missing("target", "set it to an object or a subject, or set whole_tenant")
	case r.GetTarget() != nil && r.GetWholeTenant():
		return invalid("whole_tenant", "true", "set either target or whole_tenant")
	case r.GetBySubject() && r.GetCsv():
		return invalid("csv", "true", "set either by_subject or csv")
	}

	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return err
	}
	request := authz.ReviewRequest{
		Target:      subjectOf(r.GetTarget()),
		AsSubject:   r.GetAsSubject(),
		WholeTenant: r.GetWholeTenant(),
		Permission:  r.GetPermission(),
		BySubject:   r.GetBySubject(),
		Removable:   r.GetRemovableRelations(),
		Limit:       int(r.GetMaxRows()),
		Consistency: consistency,
	}

	ctx := stream.Context()
	out := reviewSender{ctx, stream.Send}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}

	err = tenant.Reviews().Review(ctx, request, func(review *authz.Review) error {
		if err := out.sendSummary(review); err != nil {
			return err
		}

		if r.GetIncludeAuthors() {
			if err := review.FindAuthors(ctx); err != nil {
				return err
			}
		}
		if err := out.send(&pembav1.ReviewResponse{AuthorsMessage: review.AuthorsMessage}); err != nil {
			return err
		}

		if r.GetCsv() {
			return out.sendCSV(review)
		}
		return out.sendRows(review)
	})
	if err != nil {
		return withConsistencyField(err, consistency)
	}
	return nil
}

// PreviewOffboarding streams what Offboard would do.
func (s *reviewServer) PreviewOffboarding(r *pembav1.PreviewOffboardingRequest, stream grpc.ServerStreamingServer[pembav1.PreviewOffboardingResponse]) error {
	if r.GetSubject() == nil {
		return missing("subject", "set it to the subject to offboard")
	}
	ctx := stream.Context()
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	return tenant.Reviews().PreviewOffboarding(ctx, authz.OffboardRequest{Subject: subjectOf(r.GetSubject())}, func(o *authz.Offboarding) error {
		return sendOffboarding(ctx, o, func(part *pembav1.Offboarding) error {
			return stream.Send(&pembav1.PreviewOffboardingResponse{Offboarding: part})
		})
	})
}

// Offboard deletes the tuples of a subject, and streams the result.
func (s *reviewServer) Offboard(r *pembav1.OffboardRequest, stream grpc.ServerStreamingServer[pembav1.OffboardResponse]) error {
	switch {
	case r.GetSubject() == nil:
		return missing("subject", "set it to the subject to offboard")
	case r.GetPlanId() == "" && !r.GetSkipPreview():
		return missing("plan_id", "send the plan ID that PreviewOffboarding has returned, or set skip_preview")
	case r.GetPlanId() != "" && r.GetSkipPreview():
		return invalid("skip_preview", "true", "set either plan_id or skip_preview")
	}
	ctx := stream.Context()
	request := authz.OffboardRequest{Subject: subjectOf(r.GetSubject()), PlanID: r.GetPlanId(), SkipPreview: r.GetSkipPreview()}
	tenant, err := s.service.Tenant(ctx, r.GetTenant())
	if err != nil {
		return err
	}
	return tenant.Reviews().Offboard(ctx, guard.CallerOf(ctx), request, func(o *authz.Offboarding) error {
		err := sendOffboarding(ctx, o, func(part *pembav1.Offboarding) error {
			return stream.Send(&pembav1.OffboardResponse{Offboarding: part})
		})
		if err != nil {
			return err
		}
		return stream.Send(&pembav1.OffboardResponse{Offboarding: &pembav1.Offboarding{}, ConsistencyToken: o.Token})
	})
}

func sendOffboarding(ctx context.Context, o *authz.Offboarding, send func(*pembav1.Offboarding) error) error {
	remaining := reviewSender{ctx, func(part *pembav1.ReviewResponse) error { return send(&pembav1.Offboarding{RemainingAccess: part}) }}
	first := &pembav1.Offboarding{
		PlanId:          o.PlanID,
		StartToken:      o.Start,
		OrphansComplete: !o.HasMoreOrphans,
		KeepsAccess:     o.KeepsAccess,
		DeletedCount:    uint64(o.DeletedCount),
		KeptCount:       uint64(o.KeptCount),
		ListsComplete:   true,
	}
	if o.Rejection != nil {
		first.Rejected = true
		first.Message = o.Rejection.Error()
	}
	if err := send(first); err != nil {
		return err
	}

	err := sendParts(ctx, len(o.Orphans), func(i int) *pembav1.OrphanedPermission {
		orphan := &o.Orphans[i]
		return &pembav1.OrphanedPermission{
			Object:        &pembav1.Object{Type: orphan.Object.Type, Id: orphan.Object.ID},
			Permission:    orphan.Permission,
			ExclusionOnly: orphan.IsOnlySubtracted,
			HasAccess:     orphan.HasAccess,
		}
	}, func(part []*pembav1.OrphanedPermission) error { return send(&pembav1.Offboarding{Orphans: part}) })
	if err != nil {
		return err
	}

	if err := remaining.sendSummary(o.Remaining); err != nil {
		return err
	}
	if err := remaining.sendRows(o.Remaining); err != nil {
		return err
	}

	return sendRemoval(ctx, o.Removal, func(deleted []*pembav1.Tuple, kept []*pembav1.KeptTuple) error {
		return send(&pembav1.Offboarding{DeletedTuples: deleted, KeptTuples: kept})
	})
}

// sendRemoval sends the kept tuples and then the deleted tuples, in chunks. The deleted tuples come last,
// because they matter least if a JSON document has to omit some results.
func sendRemoval(ctx context.Context, r *authz.Removal, send func([]*pembav1.Tuple, []*pembav1.KeptTuple) error) error {
	err := r.EachKept(ctx, func(chunk []authz.KeptTuple) error {
		part := make([]*pembav1.KeptTuple, len(chunk))
		for i, k := range chunk {
			part[i] = &pembav1.KeptTuple{Tuple: tuplepb.Tuple(k.Tuple), Message: k.Message}
		}
		return send(nil, part)
	})
	if err != nil {
		return err
	}
	return r.EachDeleted(ctx, func(chunk []tuple.Tuple) error {
		part := make([]*pembav1.Tuple, len(chunk))
		for i, t := range chunk {
			part[i] = tuplepb.Tuple(t)
		}
		return send(part, nil)
	})
}

// reviewPartBytes is the approximate size of each streamed message of a review or an offboarding.
const reviewPartBytes = 128 << 10

// sendParts sends a list of n messages in chunks of about reviewPartBytes. It calls element(i) to build
// message i.
func sendParts[M proto.Message](ctx context.Context, n int, element func(i int) M, send func([]M) error) error {
	for i := 0; i < n; {
		if err := authz.Yield(ctx); err != nil {
			return err
		}
		var part []M
		for size := 0; i < n && size < reviewPartBytes; i++ {
			part = append(part, element(i))
			size += proto.Size(part[len(part)-1])
		}
		if err := send(part); err != nil {
			return err
		}
	}
	return nil
}

// A reviewSender streams the parts of a review.
type reviewSender struct {
	ctx  context.Context
	send func(*pembav1.ReviewResponse) error
}

func (s reviewSender) sendSummary(r *authz.Review) error {
	err := s.send(&pembav1.ReviewResponse{
		Complete:              r.Incomplete == "",
		Message:               r.Incomplete,
		TargetKind:            pembav1.ReviewResponse_TargetKind(r.Scope),
		SubjectUnknown:        r.Unknown != "",
		SubjectUnknownMessage: r.Unknown,
		ConsistencyToken:      r.Token,
		DecisionTime:          timestamppb.New(time.Unix(0, r.Time)),
	})
	if err != nil {
		return err
	}

	lines, err := r.Summary(func() error { return authz.Yield(s.ctx) })
	if err != nil {
		return err
	}
	return sendParts(s.ctx, len(lines), func(i int) *pembav1.ReviewLine {
		l := &lines[i]
		return &pembav1.ReviewLine{
			Permission:       l.Permission,
			Type:             l.Type,
			Kind:             pembav1.ReviewLine_Kind(l.Kind),
			Via:              l.Via,
			Text:             l.Text,
			ExclusionOnly:    l.IsOnlySubtracted,
			RowCount:         uint32(l.Rows),
			ConditionalCount: uint32(l.Conditional),
			ExpiringCount:    uint32(l.Expiring),
		}
	}, func(part []*pembav1.ReviewLine) error { return s.send(&pembav1.ReviewResponse{SummaryLines: part}) })
}

func (s reviewSender) sendRows(r *authz.Review) error {
	err := sendParts(s.ctx, len(r.Tuples), func(i int) *pembav1.ReviewTuple {
		t := &pembav1.ReviewTuple{Tuple: tuplepb.Tuple(r.Tuples[i]), Author: r.Writes[i].Author, ChangeReason: r.Writes[i].Reason}
		if r.Writes[i].Time != 0 {
			t.WriteTime = timestamppb.New(time.Unix(0, r.Writes[i].Time))
		}
		return t
	}, func(part []*pembav1.ReviewTuple) error { return s.send(&pembav1.ReviewResponse{Tuples: part}) })
	if err != nil {
		return err
	}
	err = sendParts(s.ctx, len(r.Subjects), func(i int) *pembav1.ReviewSubject { return protoReviewSubject(&r.Subjects[i]) },
		func(part []*pembav1.ReviewSubject) error { return s.send(&pembav1.ReviewResponse{Subjects: part}) })
	if err != nil {
		return err
	}
	return sendParts(s.ctx, len(r.Rows), func(i int) *pembav1.ReviewRow { return protoReviewRow(&r.Rows[i]) },
		func(part []*pembav1.ReviewRow) error { return s.send(&pembav1.ReviewResponse{Rows: part}) })
}

func protoReviewSubject(s *authz.ReviewSubject) *pembav1.ReviewSubject {
	out := &pembav1.ReviewSubject{Subject: tuplepb.Subject(s.Subject), TupleIndexes: s.Tuples}
	for i := range s.Rows {
		out.Rows = append(out.Rows, protoReviewRow(&s.Rows[i]))
	}
	for i := range s.Remaining {
		out.RemainingRows = append(out.RemainingRows, protoReviewRow(&s.Remaining[i]))
	}
	return out
}

func protoReviewRow(r *authz.ReviewRow) *pembav1.ReviewRow {
	row := &pembav1.ReviewRow{
		Subject:       &pembav1.Subject{Type: r.Subject.Type, Id: r.Subject.ID, Relation: r.Subject.Relation},
		Permission:    r.Permission,
		Object:        &pembav1.Object{Type: r.Object.Type, Id: r.Object.ID},
		Decision:      decisionOfOutcome(r.Outcome),
		Message:       r.Note,
		PathsComplete: !r.HasMorePaths,
		ExclusionOnly: r.IsOnlySubtracted,
	}
	if expires := r.Expires(); expires != 0 {
		row.ExpireTime = timestamppb.New(unixnano.Time(expires))
	}
	for _, p := range r.Paths {
		row.Paths = append(row.Paths, &pembav1.ReviewPath{TupleIndexes: p.Tuples, Kind: pembav1.ReviewLine_Kind(p.Kind), Via: p.Via, Conditional: p.IsConditional})
	}
	return row
}

func (s reviewSender) sendCSV(r *authz.Review) error {
	out := bufio.NewWriterSize(s, reviewPartBytes)
	if err := r.WriteCSV(out); err != nil {
		return err
	}
	return out.Flush()
}

// Write sends a part of a CSV file.
func (s reviewSender) Write(p []byte) (int, error) {
	if err := authz.Yield(s.ctx); err != nil {
		return 0, err
	}
	return len(p), s.send(&pembav1.ReviewResponse{Csv: [][]byte{p}})
}
