package bench

import "slices"

// Op is an operation that a load measures.
type Op string

// These are the operations. Check, Batch and Stream each have an echo variant, which transfers the same bytes
// but evaluates nothing. An echo measures the cost of gRPC alone.
const (
	Echo       Op = "echo"
	Check      Op = "check"
	BatchEcho  Op = "batch-echo"
	Batch      Op = "batch"
	StreamEcho Op = "stream-echo"
	// Stream gives each caller one stream with many checks in flight.
	Stream Op = "stream"
	// Merged sends checks through package client, which merges concurrent checks into batches.
	Merged       Op = "merged"
	ListObjects  Op = "list-objects"
	ListSubjects Op = "list-subjects"
	Write        Op = "write"
	// Mixed chooses each request at random from the operations of a Mix.
	Mixed Op = "mixed"
)

// Ops are all operations, in the order of the constants.
var Ops = []Op{Echo, Check, BatchEcho, Batch, StreamEcho, Stream, Merged, ListObjects, ListSubjects, Write, Mixed}

// Valid reports whether o is one of Ops.
func (o Op) Valid() bool { return slices.Contains(Ops, o) }

// Echo returns the operation that transfers the same bytes as o without making a decision. It
// returns "" if o has no echo.
func (o Op) Echo() Op {
	switch o {
	case Check:
		return Echo
	case Batch:
		return BatchEcho
	case Stream:
		return StreamEcho
	}
	return ""
}

// Against returns the baseline operation for o, or "" if it has none. Merged is compared with Check, and
// other operations are compared with their echo.
func (o Op) Against() Op {
	if o == Merged {
		return Check
	}
	return o.Echo()
}

// IsEcho reports whether o is an echo.
func (o Op) IsEcho() bool { return o == Echo || o == BatchEcho || o == StreamEcho }

// streams reports whether the callers of o use a stream.
func (o Op) streams() bool { return o == Stream || o == StreamEcho }

// defaultBatch returns the default number of checks or tuples per request.
func (o Op) defaultBatch() int {
	if o == Batch || o == BatchEcho {
		return 100
	}
	return 1
}
