package client

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client/failover"
)

// A caller holds the results of Config.KeyFunc and Config.Headers for one call.
type caller struct {
	key     string
	headers map[string]string
}

// callerKey is the context key for a precomputed caller value. Checks compute that value early, because it
// determines which checks can share a batch.
type callerKey struct{}

// hasCallers reports whether the API key or the headers can differ from call to call.
func (c *Config) hasCallers() bool { return c.KeyFunc != nil || c.Headers != nil }

// callerOf returns the key and the headers for a call with the context ctx. An error is an *Error.
func (c *Config) callerOf(ctx context.Context) (who caller, err error) {
	if known, ok := ctx.Value(callerKey{}).(caller); ok {
		return known, nil
	}
	if c.Headers != nil {
		who.headers = c.Headers(ctx)
	}
	for name := range who.headers {
		if strings.EqualFold(name, "authorization") || strings.EqualFold(name, failover.TenantHeader) {
			return who, newError(ReasonInvalidField, "Config.Headers has returned the header "+name, "set Config.KeyFunc or the tenant instead")
		}
	}
	if c.KeyFunc == nil {
		return who, nil
	}
	who.key, err = c.KeyFunc(ctx)
	switch {
	case err != nil && ctx.Err() != nil:
		return who, errorOf("", ctx.Err())
	case err != nil:
		return who, &Error{Code: codes.Unauthenticated, Message: "Config.KeyFunc has failed: " + err.Error()}
	case who.key == "" || strings.ContainsFunc(who.key, func(r rune) bool { return r < ' ' || r > '~' }):
		return who, &Error{Code: codes.Unauthenticated, Message: "Config.KeyFunc has returned an empty key, or one with a line break or another invalid character"}
	}
	return who, nil
}

// addCaller adds the results of Config.KeyFunc and Config.Headers to the outgoing metadata of ctx. Existing
// metadata takes precedence over Config.Headers.
func (c *Config) addCaller(ctx context.Context, method string) (context.Context, error) {
	if method == healthpb.Health_Check_FullMethodName {
		// A health check has no caller, and needs no key.
		return ctx, nil
	}
	who, err := c.callerOf(ctx)
	if err != nil {
		return ctx, err
	}
	md, hasMetadata := metadata.FromOutgoingContext(ctx) // md is a copy
	if !hasMetadata {
		md = metadata.MD{}
	}
	for name, value := range who.headers {
		if len(md.Get(name)) == 0 {
			md.Set(name, value)
		}
	}
	if who.key != "" {
		md.Set("authorization", "Bearer "+who.key)
	}
	return metadata.NewOutgoingContext(ctx, md), nil
}

// headerInterceptors returns dial options that call the prepare function before each attempt, to set its
// outgoing metadata.
func headerInterceptors(prepare func(ctx context.Context, method string) (context.Context, error)) []grpc.DialOption {
	unary := func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		ctx, err := prepare(ctx, method)
		if err != nil {
			return err
		}
		return invoke(ctx, method, in, out, conn, options...)
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer,
		options ...grpc.CallOption) (grpc.ClientStream, error) {
		ctx, err := prepare(ctx, method)
		if err != nil {
			return nil, err
		}
		return open(ctx, desc, conn, method, options...)
	}
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(unary), grpc.WithChainStreamInterceptor(stream)}
}
