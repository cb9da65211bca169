package guard

import (
	"context"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// largeMessage is the size in bytes from which decoding a request needs a slot of the scheduler. Decoding
// cannot pause, and takes up to a few milliseconds for this size.
const largeMessage = 256 << 10

// beginWork is called when a request or a message of a stream has arrived, before it is decompressed and
// decoded. It may wait for a turn. It returns the task of this work, which the caller passes to endDecoding.
//
// A call has one task from its first message until it ends. A long stream has a task for each message
// instead, because it mostly waits, and several goroutines may work for it. Health probes have none, so that
// nothing delays them.
func (c *call) beginWork() *work.Task {
	switch {
	case c.pool == c.server.pools.probes:
		return nil
	case c.method.Kind == KindLongStream:
		t := new(work.Task)
		t.InitFrom(&c.task)
		t.Begin(c)
		return t
	case c.method.isUpload && c.task.IsActive():
		c.task.Resume(c)
	default:
		c.task.Begin(c)
	}
	return &c.task
}

// prepareDecoding waits until t may decode size bytes. It fails if the client has left by then.
func (c *call) prepareDecoding(t *work.Task, size int) error {
	var err error
	if size >= largeMessage {
		err = t.AcquireToDecode(c)
	} else if c.Context.Err() != nil {
		// Asking the parent does not bring the call closer to starting its timer.
		err = context.Cause(c)
	}
	if err != nil {
		return authz.WorkError(err)
	}
	return nil
}

// endDecoding is called with the result of beginWork when the message has been decoded.
func (c *call) endDecoding(t *work.Task) {
	if t == &c.task {
		t.ReleaseSlot()
	} else {
		t.End()
	}
}
