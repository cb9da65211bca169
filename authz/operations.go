package authz

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/apierr"
)

// NodeInfo is the description that a node gives to other nodes that are looking for a cluster.
type NodeInfo = member.NodeInfo

// NodeStatus is the status of a member as seen by others.
type NodeStatus = commitlog.NodeStatus

// NodeInfo describes this node. It also works while the node is not ready.
func (s *Service) NodeInfo() NodeInfo { return s.cluster.Info() }

// Nodes returns the status of all members. If hash is set, each member also hashes its state at one
// common revision. A member whose hash differs from that of a majority of the voters exits.
func (s *Service) Nodes(ctx context.Context, hash bool) ([]NodeStatus, error) {
	nodes, err := s.cluster.Nodes(ctx, hash)
	if err != nil {
		return nil, operationError(err)
	}
	return nodes, nil
}

// AddNode adds the empty node that serves clients at clientAddr to the cluster and
// returns its ID.
func (s *Service) AddNode(ctx context.Context, clientAddr string) (id string, err error) {
	id, err = s.cluster.AddNode(ctx, clientAddr)
	if err != nil {
		return "", operationError(err)
	}
	return id, nil
}

// RemoveNode permanently removes a member. If force is set, it does so even if too few voters respond.
func (s *Service) RemoveNode(ctx context.Context, by Caller, id string, force bool) error {
	_, err := s.operate(ctx, by, member.Operation{Kind: member.Remove, ID: id, Force: force})
	return err
}

// PromoteNode turns a nonvoter into a voter. The nonvoter must have caught up.
func (s *Service) PromoteNode(ctx context.Context, by Caller, id string) error {
	_, err := s.operate(ctx, by, member.Operation{Kind: member.Promote, ID: id})
	return err
}

// DemoteNode turns a voter into a nonvoter.
func (s *Service) DemoteNode(ctx context.Context, by Caller, id string, force bool) error {
	_, err := s.operate(ctx, by, member.Operation{Kind: member.Demote, ID: id, Force: force})
	return err
}

// TransferLeadership hands the leadership to the voter with the ID to, or to any voter if to is
// empty. It returns the ID of the new leader.
func (s *Service) TransferLeadership(ctx context.Context, to string) (leader string, err error) {
	return s.operate(ctx, Caller{}, member.Operation{Kind: member.Transfer, ID: to})
}

// HoldLevel stops the cluster's feature level from rising or, if hold is false, lets it rise again.
// It returns the current level.
func (s *Service) HoldLevel(ctx context.Context, by Caller, hold bool) (level int, err error) {
	level, err = s.cluster.HoldLevel(ctx, hold, by.Name, by.Address)
	if err != nil {
		return 0, operationError(err)
	}
	return level, nil
}

// operate asks the leader to perform o on behalf of by. For a transfer, answer is the new leader's ID.
func (s *Service) operate(ctx context.Context, by Caller, o member.Operation) (answer string, err error) {
	o.Caller, o.Address = by.Name, by.Address
	answer, err = s.cluster.Operate(ctx, o)
	if err != nil {
		return "", operationError(err)
	}
	return answer, nil
}

// operationError converts the error of a failed operation.
func operationError(err error) *Error {
	// This interface matches *cluster.RefusedError, whose package authz must not import.
	var refused interface {
		error
		Refusal() (reason apierr.Reason, message, fix string)
	}
	if errors.As(err, &refused) {
		reason, message, fix := refused.Refusal()
		if !reason.IsKnown() {
			// The leader runs a later version.
			reason = apierr.OperationRefused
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
