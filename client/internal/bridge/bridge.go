// Package bridge gives package replica the parts of package client that are not for applications.
package bridge

import "time"

// Package client sets these when it is initialized. They are functions of its types, which this package
// cannot name without an import cycle, so replica asserts their types once, when it is initialized.
var (
	// Copy is func(*client.Client, context.Context, CopyRequest) iter.Seq2[CopyPart, error].
	Copy any

	// Effective is func(*client.Client, string, client.Consistency) (string, client.Consistency).
	Effective any

	// Token is func(client.Consistency) string.
	Token any
)

// A CopyRequest says what to copy.
type CopyRequest struct {
	Tenant      string
	Permissions []string // TYPE#PERMISSION: only the tuples that these depend on; empty = all
	Version     string   // of pemba, which evaluates the copy

	// MaxAge is the age that the copy may have. Its age is measured at least four times as
	// often. Default 10 s.
	MaxAge time.Duration

	// Interrupted is told why the stream was interrupted. The client then resumes it, if it can. It may be
	// nil.
	Interrupted func(error)
}

// A CopyPart is a part of a snapshot, or the changes that follow it.
type CopyPart struct {
	First    bool   // a new snapshot begins; earlier data is no longer valid
	Tuples   int64  // with First: the approximate number of tuples; with Counted: the exact one at Token
	Counted  bool   // Tuples is the exact number
	Snapshot []byte // the next bytes of the snapshot

	// Revisions are the next changes. After a failure, some of them may be repeated.
	Revisions []CopyRevision
	Token     string // everything up to here has been received; "" = not yet

	// If Asked is set, the copy now contains everything that was committed before Asked minus
	// Age, and the server's time was Time at some moment since Asked.
	Asked time.Time
	Age   time.Duration
	Time  time.Time
}

// A CopyRevision contains the changes of a revision, encoded for pemba's store.
type CopyRevision struct {
	Revision uint64
	Entry    []byte
}
