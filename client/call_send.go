package client

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// policy returns p with the failover settings that come from the Client's Config.
func (c *Client) policy(p failover.Policy) failover.Policy {
	p.FailFast = c.config.FailFast
	p.RenewsKey = c.config.KeyFunc != nil
	// InOrder is for short-lived programs, which should not spend a full timeout on each attempt.
	p.SplitTimeout = p.SplitTimeout || c.config.InOrder
	return p
}

// A unaryCall is a unary request for Client.send. These calls are less sensitive to latency than checks. If
// hedging is safe for the call, it starts only after half of the timeout.
type unaryCall struct {
	method         string
	request, reply any

	// mayHaveApplied records that a failed attempt may have taken effect.
	mayHaveApplied bool
}

// issuingMethods lists the methods that only sign and return a credential, without storing anything. They are
// safe to retry and hedge, because an unused second credential is harmless.
var issuingMethods = []string{
	"/yandex.cloud.iam.v1.IamTokenService/Create",
	"/yandex.cloud.iam.v1.IamTokenService/CreateForServiceAccount",
	"/yandex.cloud.iam.v1.awscompatibility.TemporaryAccessKeyService/CreateEphemeral",
}

// resumingMethods lists the restore, migration and sync methods that are safe to retry without a request ID.
// Their requests identify the operation that they belong to, so a delayed attempt cannot overwrite another
// client's writes.
var resumingMethods = []string{
	internalpb.MigrationService_BeginRestore_FullMethodName,
	internalpb.MigrationService_FinishRestore_FullMethodName,
	internalpb.MigrationService_WriteMigration_FullMethodName,
	pb.SyncService_RegisterSync_FullMethodName,
	pb.SyncService_ReportSync_FullMethodName,
}

// mayOverlap reports whether two attempts of the call may run concurrently. That is safe if the request
// changes nothing, or if the servers deduplicate it.
func (u *unaryCall) mayOverlap(ctx context.Context) bool {
	if write, ok := u.request.(*pb.WriteRequest); ok {
		return write.GetRequestId() != ""
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	isIAM := strings.HasPrefix(u.method, "/pemba.iam.") || strings.HasPrefix(u.method, "/yandex.cloud.")
	return failover.IsReadOnly(u.method) || slices.Contains(issuingMethods, u.method) || (isIAM && len(md.Get("idempotency-key")) > 0)
}

// mayRetry reports whether the request may be retried after an attempt that may have taken effect.
//
// For most changes without a request ID, that is unsafe. The retry could succeed while the first attempt is
// still in flight, and the first attempt could then overwrite later changes.
func (u *unaryCall) mayRetry(ctx context.Context) bool {
	if part, ok := u.request.(*internalpb.ImportStoreRequest); ok {
		return part.GetRestoring()
	}
	return u.mayOverlap(ctx) || slices.Contains(resumingMethods, u.method)
}

// send sends u, failing over between the servers until one responds or the call times out. The error is an
// *Error.
func (c *Client) send(ctx context.Context, u *unaryCall, options ...grpc.CallOption) error {
	policy := c.policy(failover.Policy{})
	if c.edge != nil && isQuery(u.method) {
		policy.Edge = c.edge
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		policy.Timeout = c.config.Timeout
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	call := c.pool.NewCall(int(c.start.Load()), policy)
	s, err := call.Run(ctx, func(s *failover.Server) (*failover.Server, error) {
		s, err := c.sendAttempt(ctx, &call, call.Connect(ctx, s), u, options)
		if failover.Status(err).Code() == codes.DeadlineExceeded {
			// It is too late to retry this call, but later calls should avoid the server.
			c.pool.MarkDown(s)
		}
		if policy.FailFast && failover.Reason(err) == apierr.UnknownOutcome {
			// The server itself has reported the unknown outcome, so do not retry on another server.
			call.Stop()
		}
		if err != nil && u.mayHaveApplied && !u.mayRetry(ctx) {
			call.StopAfterFailure(ctx, s, err)
		}
		return s, err
	})
	return c.callError(ctx, s, err)
}

// sendAttempt sends u to the given server, and hedges it if that is safe. It returns the server that produced
// the result.
func (c *Client) sendAttempt(ctx context.Context, call *failover.Call, first *failover.Server, u *unaryCall,
	options []grpc.CallOption) (*failover.Server, error) {
	timeout := call.AttemptTimeout(ctx, first)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if first.IsEdge() {
		options = withoutCredentials(options)
	}

	var mayHaveApplied atomic.Bool
	defer func() { u.mayHaveApplied = u.mayHaveApplied || mayHaveApplied.Load() }()
	invoke := func(ctx context.Context, s *failover.Server, reply any) error {
		// gRPC sets the address of the peer only if the request was sent on a connection.
		var sentTo peer.Peer
		err := s.Conn.Invoke(c.headers.forRequest(ctx, u.request), u.method, u.request, reply, append(slices.Clip(options), grpc.Peer(&sentTo))...)
		// Record successful attempts too. If the other hedged attempt fails first, Hedge may report that
		// error and discard the success.
		if err == nil || (sentTo.Addr != nil && failover.MayHaveApplied(err)) {
			mayHaveApplied.Store(true)
		}
		return err
	}

	out, isMessage := u.reply.(proto.Message)
	if !isMessage || !u.mayOverlap(ctx) || slices.ContainsFunc(options, storesResult) {
		return first, invoke(ctx, first, u.reply)
	}

	replyType := out.ProtoReflect().Type()
	reply, s, err := failover.Hedge(ctx, call, first, timeout, func(ctx context.Context, s *failover.Server) (proto.Message, error) {
		reply := out
		if s != first {
			reply = replyType.New().Interface()
		}
		return reply, invoke(ctx, s, reply)
	})
	if err == nil && s != first {
		proto.Reset(out)
		proto.Merge(out, reply)
	}
	return s, err
}

// storesResult reports whether option makes gRPC write to a caller's variable, as grpc.Header does. A call
// with such an option cannot be hedged, because both attempts would write to the variable.
func storesResult(option grpc.CallOption) bool {
	switch option.(type) {
	case grpc.HeaderCallOption, grpc.TrailerCallOption, grpc.PeerCallOption:
		return true
	}
	return false
}

// query sends a read-only unary request, with retries and failover.
func (c *Client) query(ctx context.Context, method string, request, reply any) error {
	return c.send(ctx, &unaryCall{method: method, request: request, reply: reply}, staticMethod...)
}

// change sends a request that modifies data and has no request ID. If the call fails but may have taken
// effect, the error has ReasonUnknownOutcome.
func (c *Client) change(ctx context.Context, method string, request, reply any) error {
	call := &unaryCall{method: method, request: request, reply: reply}
	err := c.send(ctx, call, staticMethod...)
	if err != nil && call.mayHaveApplied {
		return unknownChange(err)
	}
	return err
}

func unknownChange(err error) *Error {
	return unknownOutcome(err, "change", "read the current state before you retry the change")
}

// unknownOutcome returns an error with ReasonUnknownOutcome, for an operation that failed with err but may
// have taken effect.
func unknownOutcome(err error, operation, fix string) *Error {
	last := errorOf("", err)
	return &Error{
		Code:           codes.Unknown,
		Reason:         ReasonUnknownOutcome,
		Addr:           last.Addr,
		Fix:            fix,
		Cause:          last.Cause,
		MayHaveApplied: true,
		Message:        "the outcome of the " + operation + " is unknown; the last attempt failed: " + last.Message,
	}
}

// RetryingConn returns a connection for generated gRPC stubs, to call methods that this package does not
// wrap.
//
// Unlike with [Client.Conn], unary calls fail over, back off while the caller is over its rate limit, and
// return errors of type *Error. Streams behave as with Conn. Calls to PermissionService try Config.Edge
// first. Config.Tenant and Config.ReadYourWrites do not apply.
//
// A change without a request ID or an idempotency key is not retried once it may have taken effect, and fails
// with ReasonUnknownOutcome instead. Slow reads, and slow writes with a request ID, are hedged unless the
// call has the option grpc.Header, grpc.Trailer or grpc.Peer.
func (c *Client) RetryingConn() grpc.ClientConnInterface { return retryingConn{anyServer{c}} }

type retryingConn struct{ anyServer }

func (r retryingConn) Invoke(ctx context.Context, method string, args, reply any, options ...grpc.CallOption) error {
	call := &unaryCall{method: method, request: args, reply: reply}
	err := r.client.send(ctx, call, options...)
	if err == nil {
		return nil
	}
	if call.mayHaveApplied && !call.mayRetry(ctx) {
		return unknownChange(err)
	}
	e := errorOf("", err)
	e.MayHaveApplied = call.mayHaveApplied
	return e
}
