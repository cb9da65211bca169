package guard

import (
	"context"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// An Inbox lets a stream handler keep a message charged to the caller's memory budget while it receives more
// messages. By default, a message is charged only until the handler receives the next one.
type Inbox struct{ call *call }

// InboxOf returns the Inbox of the stream that ctx belongs to.
func InboxOf(ctx context.Context) Inbox { return Inbox{callOf(ctx)} }

// Keep keeps the most recently received message charged to the caller, and returns the size of the charge in
// bytes. The handler ends the charge by passing this size to Release. Otherwise the charge lasts until the
// call ends. Keep must not run concurrently with RecvMsg.
func (i Inbox) Keep() (held int64) {
	held, i.call.latestBytes = i.call.latestBytes, 0
	return held
}

// KeepWithResponse is like Keep, but also reserves memory for the response, and waits until that memory is
// available. The responseBytes argument should be a tenth of the memory that the response may use. If
// KeepWithResponse returns an error, the handler must end the stream.
func (i Inbox) KeepWithResponse(responseBytes int) (held int64, err error) {
	held = i.Keep()
	return i.call.raiseRequest(i.call, held, int(held)+responseBytes, true, apierr.LimitItemCount)
}

// Release releases the bytes that Keep or KeepWithResponse reserved for a message. Call it after sending the
// response to that message. It is safe for concurrent use.
func (i Inbox) Release(held int64) { i.call.releaseRequest(held) }
