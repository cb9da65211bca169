package audit

import "context"

// Call is what a front door knows about a call that the server may refuse.
type Call struct {
	Caller string // "" = the name of the server key or certificate
	Tenant string
	// Event describes the call in the front door's format. Refused calls that are equal,
	// events included, are counted and not stored one by one, so it should not contain
	// anything unique, such as a request ID or a time.
	Event []byte
}

type callKey struct{}

// WithCall returns a context in which Describe works.
func WithCall(ctx context.Context) context.Context {
	return context.WithValue(ctx, callKey{}, &Call{})
}

// CallOf returns what Describe has said.
func CallOf(ctx context.Context) Call {
	if c, ok := ctx.Value(callKey{}).(*Call); ok {
		return *c
	}
	return Call{}
}

// Describe says for the trail what the current call is about. If the call ends with
// UNAUTHENTICATED or PERMISSION_DENIED, the record of the refusal contains it; otherwise it
// is forgotten. Call it at most once, in the goroutine of the request. Questions, such as
// AccessService, are not described.
func Describe(ctx context.Context, c Call) {
	if at, ok := ctx.Value(callKey{}).(*Call); ok {
		*at = c
	}
}
