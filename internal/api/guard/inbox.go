package guard

import "context"

// An Inbox lets the handler of a stream of questions work on several messages at a time. Without it, a message
// stops counting against the caller's share when the handler receives the next one.
type Inbox struct{ call *call }

// InboxOf returns the inbox of the stream of ctx.
func InboxOf(ctx context.Context) Inbox { return Inbox{callOf(ctx)} }

// Keep makes the latest message count until Release is called with the result. answerBytes is a tenth of the memory
// that its answer may take, and counts as well. Keep waits for room, and an error must end the stream. It must not
// run concurrently with itself or with RecvMsg.
func (i Inbox) Keep(answerBytes int) (held int64, err error) {
	c := i.call
	held = c.latestBytes
	c.latestBytes = 0
	if answerBytes == 0 || c.protocol.isInner() {
		return held, nil
	}
	return c.holdMore(c, int64(answerBytes), held)
}

// Release ends the counting of a message whose answer has been sent. It is safe for concurrent use.
func (i Inbox) Release(held int64) { i.call.releaseRequest(held) }
