package iamclient

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/iam/credential"
)

const (
	// keyPlaceholder is a dummy value for client.Config.Key. The interceptors replace it with the current IAM
	// token. Setting a key has two useful effects: the client requires TLS for remote servers, and it
	// overwrites any authorization header that the application forwards.
	keyPlaceholder = "IAM token"

	// renewAfter is the age at which a token is renewed. Tokens are valid for 12 hours, so the service can
	// ride out a long outage of the IAM.
	renewAfter = time.Hour
	// renewalRetryDelay is the minimum time between renewals after a failed renewal or a rejected token.
	renewalRetryDelay = time.Second
)

// A tokenSource caches and renews the IAM token of the service account. When a call finds that renewal is
// due, it starts one in the background. The call waits for the renewal only if there is no valid token.
type tokenSource struct {
	// key and conn are set before the first call.
	key  *credential.KeyFile
	conn grpc.ClientConnInterface
	now  func() time.Time
	// cluster estimates the cluster's time. It supplies the timestamps for sign-in JWTs.
	cluster failover.Clock

	// mu guards the fields below.
	mu sync.Mutex
	// token is the current IAM token, or empty if there is none. err is the error from the last renewal.
	token string
	err   error
	// expiresAt is when token expires, renewAt is when the next renewal is due, and discardedAt is when a
	// rejected token was last discarded.
	expiresAt, renewAt, discardedAt time.Time
	// renewed is closed when a renewal finishes, and replaced when the next one starts.
	renewed    chan struct{}
	isRenewing bool
}

func newTokenSource() *tokenSource {
	s := &tokenSource{now: time.Now, renewed: make(chan struct{})}
	close(s.renewed)
	return s
}

// close waits for any renewal in progress to finish. Closing the connections first makes the renewal fail
// promptly.
func (s *tokenSource) close() {
	s.mu.Lock()
	renewed := s.renewed
	s.mu.Unlock()
	<-renewed
}

// current returns a token that has not expired.
func (s *tokenSource) current(ctx context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := s.now()
	if s.token != "" && !now.Before(s.expiresAt) {
		// Renew now. renewAt may still be in the future, because the monotonic clock stops while a machine is
		// suspended.
		s.token = ""
		s.renewAt = now
	}

	if !s.isRenewing && !now.Before(s.renewAt) {
		s.isRenewing = true
		s.renewed = make(chan struct{})
		go s.renew()
	}

	// Wait for the renewal only if there is no valid token.
	for s.token == "" && s.isRenewing && ctx.Err() == nil {
		renewed := s.renewed
		s.mu.Unlock()
		select {
		case <-renewed:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}

	switch {
	case s.token != "":
		return s.token, nil
	case ctx.Err() != nil:
		return "", status.FromContextError(ctx.Err()).Err()
	}
	return "", signInError(s.err)
}

// renew exchanges the key for a new token. If that fails, the old token stays in use.
func (s *tokenSource) renew() {
	reply, err := s.exchangeKey()
	if rejected, ok := errors.AsType[*client.Error](err); ok && s.cluster.Adjust(rejected.Cause) {
		reply, err = s.exchangeKey()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	s.err = err
	s.renewAt = now.Add(renewalRetryDelay)
	if err == nil {
		s.token = reply.GetIamToken()
		s.expiresAt = reply.GetExpiresAt().AsTime().Add(-s.cluster.Offset())
		// Renew no later than halfway through the token's lifetime. The lifetime can be short if the account
		// is about to expire.
		s.renewAt = now.Add(max(min(renewAfter, s.expiresAt.Sub(now)/2), renewalRetryDelay))
	}
	s.isRenewing = false
	close(s.renewed)
}

func (s *tokenSource) exchangeKey() (*iamv1.CreateIamTokenResponse, error) {
	jwt, err := s.key.Assertion(s.cluster.Now(), credential.VendorAudience)
	if err != nil {
		return nil, err
	}
	return iamv1.NewIamTokenServiceClient(s.conn).Create(context.Background(),
		&iamv1.CreateIamTokenRequest{Identity: &iamv1.CreateIamTokenRequest_Jwt{Jwt: jwt}})
}

// signInError returns the gRPC error for a call that cannot be sent because the service has no token. Unless
// the cause is temporary, the error has the reason INVALID_KEY, so that it is not mistaken for a problem with
// the caller's token.
func signInError(cause error) error {
	message := "the service has no valid IAM token"
	if cause != nil {
		message += ": " + cause.Error()
	}
	if cause == nil || client.IsTemporary(cause) || status.Code(cause) == codes.DeadlineExceeded {
		return status.Error(codes.Unavailable, message)
	}
	detailed, err := status.New(codes.Unauthenticated, message).WithDetails(&errdetails.ErrorInfo{Reason: string(client.ReasonInvalidKey)})
	if err != nil {
		return err
	}
	return detailed.Err()
}

// discard drops a token that a server has rejected, which happens for example after a restore. It drops at
// most one token per renewalRetryDelay. It reports whether a retry of the call would use a different token.
func (s *tokenSource) discard(token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	if s.token == token && now.Sub(s.discardedAt) >= renewalRetryDelay {
		s.token = ""
		s.renewAt = now
		s.discardedAt = now
	}
	return s.token != token
}

// withToken replaces keyPlaceholder in ctx's metadata with the current token, and returns the new context and
// the token. Health checks and the token exchange itself need no token, so for them ctx is returned
// unchanged.
func (s *tokenSource) withToken(ctx context.Context, method string) (context.Context, string, error) {
	md, _ := metadata.FromOutgoingContext(ctx) // md is a copy
	if len(md["authorization"]) == 0 || method == iamv1.IamTokenService_Create_FullMethodName {
		return ctx, "", nil
	}
	token, err := s.current(ctx)
	md.Set("authorization", "Bearer "+token)
	return metadata.NewOutgoingContext(ctx, md), token, err
}

// interceptUnary sends a call with the current token. If the server rejects that token, the call has had no
// effect, so interceptUnary retries it once with a new token.
func (s *tokenSource) interceptUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	for isRetry := false; ; isRetry = true {
		ctx, token, err := s.withToken(ctx, method)
		if err != nil {
			return err
		}
		err = invoke(ctx, method, request, reply, conn, options...)
		if isRetry || token == "" || !rejectsToken(method, err) || !s.discard(token) {
			return err
		}
	}
}

// rejectsToken reports whether a method's error may mean that the server rejected the service's own token.
func rejectsToken(method string, err error) bool {
	if status.Code(err) != codes.Unauthenticated {
		return false
	}
	return !strings.HasPrefix(method, "/pemba.iam.v1.AccessService/") || isAboutService(client.Reason(failover.Reason(err)))
}

// isAboutService reports whether an UNAUTHENTICATED error with reason r is about the service's own
// credential, rather than its caller's.
func isAboutService(r client.Reason) bool {
	return r == client.ReasonMissingKey || r == client.ReasonInvalidKey || r == client.ReasonKeyExpired
}

func (s *tokenSource) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, _, err := s.withToken(ctx, method)
	if err != nil {
		return nil, err
	}
	return open(ctx, desc, conn, method, options...)
}
