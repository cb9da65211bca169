package authz

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A Node is the server that a Service runs on. It is also the commit log for the server's own records and, by
// default, for all tenants. *cluster.Node and *pglog.Node implement it.
type Node interface {
	commitlog.Log
	// IsLeader reports whether this node should do the background work that only one node needs to do.
	// Correctness must not depend on it.
	IsLeader() bool
	// FeatureLevel returns the feature level that all nodes of the cluster support.
	FeatureLevel() int
	// Audit returns one page of the audit trail of all nodes.
	Audit(ctx context.Context, q audit.Query) (*audit.Page, error)
	// Rejected adds an audit record for a call that did not change any data.
	Rejected(r audit.Rejection)
}

// OperationError converts the error of a cluster operation, such as adding a member, to an *Error.
func OperationError(err error) *Error {
	// This interface matches *cluster.RejectedError. Package authz must not import package cluster.
	var rejected interface {
		error
		Rejection() (reason apierr.Reason, message, fix string)
	}
	if errors.As(err, &rejected) {
		reason, message, fix := rejected.Rejection()
		if !reason.IsKnown() {
			// The leader runs a newer version of pemba, which has reasons that this node does not know.
			reason = apierr.InvalidState
		}
		return &Error{Reason: reason, Message: message, Fix: fix, Err: err}
	}

	e := nodeError(err)
	if e.Reason == apierr.UnknownOutcome {
		e.Message = "the outcome of the operation is unknown"
		e.Fix = "check the members before you try again"
	}
	return e
}
