package iamclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ErrUnauthenticated indicates that the service's caller presented no token or an invalid one. It never
// indicates a problem with the service's own credential. Returned errors wrap it.
var ErrUnauthenticated = errors.New("the caller is not authenticated")

// A Subject is a user or a service account. Type is userAccount, federatedUser or serviceAccount.
type Subject struct{ Type, ID string }

// String returns TYPE:ID.
func (s Subject) String() string { return s.Type + ":" + s.ID }

func subjectFrom(s *pb.Subject) Subject { return Subject{s.GetType(), s.GetId()} }

// A Resource is an object on which IAM roles can be granted. Kind is a full name, such as "compute.instance".
type Resource struct{ Kind, ID string }

// Folder returns the Resource for the IAM folder with the given ID.
func Folder(id string) Resource { return Resource{"resource-manager.folder", id} }

// Authenticate verifies an IAM token and returns its owner, with all of the owner's groups in
// Config.OrganizationID. It rejects API keys, and tokens from logins that the organization has revoked.
// Errors wrap a *client.Error, ErrUnauthenticated, or both.
func (c *Client) Authenticate(ctx context.Context, token string) (*Caller, error) {
	if token == "" || !utf8.ValidString(token) {
		return nil, ErrUnauthenticated
	}
	reply, err := c.access.Authenticate(ctx, &pb.AuthenticateRequest{
		IamToken:       token,
		OrganizationId: c.config.OrganizationID,
		Consistency:    consistencyMessage(c.config.Consistency),
	})
	if err != nil {
		return nil, accessError("authenticate", err)
	}
	caller := &Caller{Subject: subjectFrom(reply.GetCaller().GetSubject()), Impersonator: subjectFrom(reply.GetCaller().GetImpersonator()), client: c}
	caller.token = func() string { return token }
	for _, g := range reply.GetGroups() {
		caller.Groups = append(caller.Groups, Group{g.GetId(), g.GetName()})
	}
	return caller, nil
}

// An AuthorizeRequest asks whether the owner of IAMToken has Permission on ResourcePath[0].
type AuthorizeRequest struct {
	IAMToken   string
	Permission string
	// ResourcePath is the resource followed by its ancestors. It must reach an ancestor that is registered in
	// the IAM, usually a folder. Take the ancestors from the service's own records, never from the caller.
	ResourcePath []Resource
	// Consistency, if set, overrides Config.Consistency.
	Consistency client.Consistency
}

// An AuthorizeResult is the result of Authorize.
type AuthorizeResult struct {
	Allowed bool
	// Subject is the owner of the token.
	Subject Subject
}

// Authorize authenticates a token and checks an IAM permission, in one call. A denial is not an error. It
// returns the same errors as [Client.Authenticate].
func (c *Client) Authorize(ctx context.Context, r AuthorizeRequest) (AuthorizeResult, error) {
	if r.IAMToken == "" || !utf8.ValidString(r.IAMToken) {
		return AuthorizeResult{}, ErrUnauthenticated
	}
	if r.Consistency == (client.Consistency{}) {
		r.Consistency = c.config.Consistency
	}
	request := &pb.AuthorizeRequest{
		Identity:    &pb.AuthorizeRequest_IamToken{IamToken: r.IAMToken},
		Permission:  r.Permission,
		Consistency: consistencyMessage(r.Consistency),
	}
	for _, resource := range r.ResourcePath {
		if !utf8.ValidString(resource.ID) {
			return AuthorizeResult{}, encodingError("resource_path.id")
		}
		request.ResourcePath = append(request.ResourcePath, &pb.Resource{Kind: resource.Kind, Id: resource.ID})
	}
	reply, err := c.access.Authorize(ctx, request)
	if err != nil {
		return AuthorizeResult{}, accessError("authorize", err)
	}
	decision := reply.GetDecision()
	if decision != pembav1.Decision_DECISION_ALLOWED && decision != pembav1.Decision_DECISION_DENIED {
		return AuthorizeResult{}, &client.Error{Code: codes.Internal, Reason: client.ReasonInvalidResponse, Message: "the server's response has no known decision"}
	}
	return AuthorizeResult{Allowed: decision == pembav1.Decision_DECISION_ALLOWED, Subject: subjectFrom(reply.GetCaller().GetSubject())}, nil
}

// encodingError returns the error for an ID that is not valid UTF-8, which can happen if the ID comes from a
// URL. The client must catch this itself: the server would fail to decode the request, and that failure would
// look like an outage.
func encodingError(field string) error {
	return &client.Error{Code: codes.InvalidArgument, Reason: client.ReasonInvalidField, Field: field, Message: "the ID is not valid UTF-8"}
}

// callerReasons lists the error reasons with which AccessService rejects a caller's token.
var callerReasons = []client.Reason{
	client.ReasonInvalidIAMToken, client.ReasonIAMTokenExpired, client.ReasonIAMTokenRevoked, client.ReasonAccountNotActive,
}

// accessError wraps an error from AccessService. If the caller's token caused the error, the result also
// wraps ErrUnauthenticated.
func accessError(action string, err error) error {
	if e, ok := errors.AsType[*client.Error](err); ok && (slices.Contains(callerReasons, e.Reason) || e.Field == "iam_token") {
		return fmt.Errorf("%w: %w", ErrUnauthenticated, err)
	}
	return fmt.Errorf("%s: %w", action, err)
}

func consistencyMessage(c client.Consistency) *pembav1.Consistency {
	switch c {
	case client.Latest():
		return &pembav1.Consistency{Mode: &pembav1.Consistency_Latest{Latest: &pembav1.Consistency_LatestMode{}}}
	case client.AtLeast(c.Token()):
		return &pembav1.Consistency{Mode: &pembav1.Consistency_AtLeast{AtLeast: c.Token()}}
	case client.Exactly(c.Token()):
		return &pembav1.Consistency{Mode: &pembav1.Consistency_Exactly{Exactly: c.Token()}}
	}
	return nil
}
