//go:build linux

package histories

import (
	"fmt"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// revisionOf returns the revision in a token. Real clients treat tokens as opaque, but the harness
// needs the revisions to put all operations in order.
func revisionOf(token string) (uint64, error) {
	p, err := consistencytoken.Parse(token)
	if err != nil {
		return 0, fmt.Errorf("parse %q: %w", token, err)
	}
	return p.Revision, nil
}

// isSameTenant reports whether two valid tokens belong to the same incarnation of a tenant.
func isSameTenant(a, b token) bool {
	first, errA := consistencytoken.Parse(a.text)
	second, errB := consistencytoken.Parse(b.text)
	return errA == nil && errB == nil && first.Cluster == second.Cluster && first.Tenant == second.Tenant
}

func consistency(l level, token string) *pb.Consistency {
	switch l {
	case atLeast:
		return &pb.Consistency{Mode: &pb.Consistency_AtLeast{AtLeast: token}}
	case exactly:
		return &pb.Consistency{Mode: &pb.Consistency_Exactly{Exactly: token}}
	case latest:
		return &pb.Consistency{Mode: &pb.Consistency_Latest{Latest: &pb.Consistency_LatestMode{}}}
	}
	return &pb.Consistency{Mode: &pb.Consistency_Any{Any: &pb.Consistency_AnyMode{}}}
}

// reasonOf returns the reason that the server attached to err, or "" if there is none.
func reasonOf(err error) apierr.Reason {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return apierr.Reason(info.GetReason())
		}
	}
	return ""
}

// outcomeOf returns the outcome of a write attempt that ended with err. The boolean reports whether that
// outcome also settles the write as a whole, including its other attempts.
func outcomeOf(err error) (o outcome, decided bool) {
	if err == nil {
		return done, true
	}
	switch reasonOf(err) {
	case "", apierr.UnknownOutcome, apierr.DeadlineExceeded, apierr.Canceled, apierr.Internal:
		return unknown, false
	case apierr.TupleAlreadyExists, apierr.PreconditionFailed:
		return rejected, true
	}
	return rejected, false
}

// unexpectedError describes err if it points to a bug in the server or the harness. It returns ""
// if err is nil or can be caused by an injected fault or a conflicting write.
func unexpectedError(err error) string {
	st := status.Convert(err)
	switch st.Code() {
	case codes.OK, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.ResourceExhausted:
		return ""
	case codes.AlreadyExists:
		if reasonOf(err) == apierr.TupleAlreadyExists {
			return ""
		}
	case codes.OutOfRange:
		if reasonOf(err) == apierr.ConsistencyTokenExpired {
			return "" // expected with short history retention
		}
	}
	return fmt.Sprintf("%s: %s: %s", st.Code(), reasonOf(err), st.Message())
}

func touch(t tuple.Tuple) *pb.Update {
	return &pb.Update{Operation: pb.Update_OPERATION_TOUCH, Tuple: tuplepb.Tuple(t)}
}

func create(t tuple.Tuple) *pb.Update {
	return &pb.Update{Operation: pb.Update_OPERATION_CREATE, Tuple: tuplepb.Tuple(t)}
}

func remove(t tuple.Tuple) *pb.Update {
	t.Caveat = ""
	t.Context = ""
	t.ExpireTime = tuple.Expiry{}
	return &pb.Update{Operation: pb.Update_OPERATION_DELETE, Tuple: tuplepb.Tuple(t)}
}

// updatesOf converts a request to the form in which the history stores it.
func updatesOf(request *pb.WriteRequest) []update {
	var out []update
	for _, u := range request.GetUpdates() {
		t := tuplepb.From(u.GetTuple())
		v := update{key: t.Key(), create: u.GetOperation() == pb.Update_OPERATION_CREATE}
		if u.GetOperation() != pb.Update_OPERATION_DELETE {
			v.content = contentOf(t)
		}
		out = append(out, v)
	}
	return out
}
