package iamclient

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// The service's schema must define these types and this relation. Users and service accounts share
// SubjectType, because their IDs never collide.
const (
	SubjectType    = "iam_subject"
	GroupType      = "iam_group"
	MemberRelation = "member"
)

// MaxGroups is the maximum number of groups that a Caller's queries support. It equals the server's limit on
// contextual tuples, because each group is sent as one such tuple. A query's own contextual tuples count
// toward the same limit.
const MaxGroups = 100

// A Group is an IAM group. Tuples should refer to it by ID, because its name can later be reused for another
// group.
type Group struct{ ID, Name string }

// GroupMembers returns the userset iam_group:groupID#member, which stands for all members of the group.
func GroupMembers(groupID string) tuple.Subject {
	return tuple.Subject{Type: GroupType, ID: groupID, Relation: MemberRelation}
}

// A Caller is the authenticated owner of an IAM token. Its groups are a snapshot taken by
// [Client.Authenticate], so use a Caller for one request only. It is safe for concurrent use, and implements
// client.Checker.
//
// A Caller has the query methods of client.Client. They use the caller as the subject, so leave the query's
// Subject empty, and they send the caller's group memberships as contextual tuples. A query fails in these
// cases:
//
//   - The caller has more than MaxGroups groups.
//   - A stored tuple, or one of the query's own contextual tuples, asserts a group membership.
//   - The schema lets a group membership revoke access.
type Caller struct {
	Subject Subject
	// Impersonator is the subject that obtained the token in order to act as Subject. It is zero without
	// impersonation.
	Impersonator Subject
	// Groups holds all groups of the subject in Config.OrganizationID, sorted by name.
	Groups []Group

	client *Client
	// token returns the IAM token. It is a function so that printing a Caller does not reveal the token.
	token func() string
}

// IAMToken returns the caller's IAM token. One use is to set RegisterResourceRequest.UserIamToken.
func (c *Caller) IAMToken() string { return c.token() }

// TupleSubject returns the caller as a subject of the service's schema.
func (c *Caller) TupleSubject() tuple.Subject {
	return tuple.Subject{Type: SubjectType, ID: c.Subject.ID}
}

// Authorize reports whether the caller has an IAM permission on the resource path[0]. The rest of path lists
// the resource's ancestors, as in AuthorizeRequest.ResourcePath.
func (c *Caller) Authorize(ctx context.Context, permission string, path ...Resource) (bool, error) {
	result, err := c.client.Authorize(ctx, AuthorizeRequest{IAMToken: c.token(), Permission: permission, ResourcePath: path})
	return result.Allowed, err
}

// FillQuery makes the caller the subject of a query, and adds the caller's group memberships. Pass pointers
// to the query's fields Subject, ContextualTuples and ContextualRelations.
//
// The query methods of Caller do this for you. Call FillQuery yourself to query a replica.
func (c *Caller) FillQuery(subject *tuple.Subject, contextual *[]tuple.Tuple, relations *[]string) error {
	if err := c.setSubject(subject); err != nil {
		return err
	}
	return c.addMemberships(contextual, relations)
}

func (c *Caller) setSubject(subject *tuple.Subject) error {
	if *subject != (tuple.Subject{}) && *subject != c.TupleSubject() {
		return fmt.Errorf("the query is about %s, but the groups are those of %s; leave its Subject empty", subject, c.TupleSubject())
	}
	*subject = c.TupleSubject()
	return nil
}

// addMemberships appends the caller's group memberships to a query's contextual tuples, and the membership
// relation to its contextual relations. It does not write to the slices' backing arrays, which belong to the
// application.
func (c *Caller) addMemberships(contextual *[]tuple.Tuple, relations *[]string) error {
	const relation = GroupType + "#" + MemberRelation
	isMembership := func(t tuple.Tuple) bool { return t.Object.Type == GroupType && t.Relation == MemberRelation }
	switch {
	case c.client.config.OrganizationID == "":
		return errors.New("the caller's groups are unknown; set Config.OrganizationID")
	case len(c.Groups) > MaxGroups:
		return fmt.Errorf("%s is in %d groups, and a query can carry %d; remove it from some", c.Subject, len(c.Groups), MaxGroups)
	case slices.ContainsFunc(*contextual, isMembership):
		return errors.New("a contextual tuple has the relation " + relation + ", but memberships come only from the IAM; leave it out")
	}
	all := slices.Clip(*contextual)
	for _, g := range c.Groups {
		all = append(all, tuple.Tuple{Object: tuple.Object{Type: GroupType, ID: g.ID}, Relation: MemberRelation, Subject: c.TupleSubject()})
	}
	*contextual = all
	if !slices.Contains(*relations, relation) {
		*relations = append(slices.Clip(*relations), relation)
	}
	return nil
}

// Check is like [client.Client.Check], with the caller as the subject. Leave the check's Subject empty.
func (c *Caller) Check(ctx context.Context, check client.Check) (bool, error) {
	result, err := c.Decide(ctx, check)
	return err == nil && result.Allowed(), err
}

// Decide is like [client.Client.Decide], with the caller as the subject.
func (c *Caller) Decide(ctx context.Context, check client.Check) (client.CheckResult, error) {
	if !utf8.ValidString(check.Object.ID) {
		return client.CheckResult{}, encodingError("object.id")
	}
	if err := c.FillQuery(&check.Subject, &check.ContextualTuples, &check.ContextualRelations); err != nil {
		return client.CheckResult{}, err
	}
	return c.client.pemba.Decide(ctx, check)
}

// BatchCheck is like [client.Client.BatchCheck], with the caller as the subject of every check.
func (c *Caller) BatchCheck(ctx context.Context, checks []client.Check) (client.BatchCheckResponse, error) {
	completed := slices.Clone(checks)
	for i := range completed {
		check := &completed[i]
		err := c.setSubject(&check.Subject)
		if i > 0 && (client.Internal{}).HaveSameContextualTuples(&checks[i-1], &checks[i]) {
			// Reuse the previous check's slices to avoid copying the memberships again.
			check.ContextualTuples = completed[i-1].ContextualTuples
			check.ContextualRelations = completed[i-1].ContextualRelations
		} else if err == nil {
			err = c.addMemberships(&check.ContextualTuples, &check.ContextualRelations)
		}
		if err != nil {
			return client.BatchCheckResponse{}, err
		}
	}
	return c.client.pemba.BatchCheck(ctx, completed)
}

// ListObjects is like [client.Client.ListObjects], with the caller as the subject.
func (c *Caller) ListObjects(ctx context.Context, q client.ObjectQuery) iter.Seq2[string, error] {
	if err := c.FillQuery(&q.Subject, &q.ContextualTuples, &q.ContextualRelations); err != nil {
		return func(yield func(string, error) bool) { yield("", err) }
	}
	return c.client.pemba.ListObjects(ctx, q)
}

// ListObjectsPage is like [client.Client.ListObjectsPage], with the caller as the subject. A cursor is valid
// only while the caller's groups stay the same.
func (c *Caller) ListObjectsPage(ctx context.Context, q client.ObjectQuery) (client.ListPage, error) {
	if err := c.FillQuery(&q.Subject, &q.ContextualTuples, &q.ContextualRelations); err != nil {
		return client.ListPage{}, err
	}
	return c.client.pemba.ListObjectsPage(ctx, q)
}

// RowFilter is like [client.Client.RowFilter], with the caller as the subject.
func (c *Caller) RowFilter(ctx context.Context, r client.RowFilterRequest) (*client.RowFilter, error) {
	if err := c.FillQuery(&r.Subject, &r.ContextualTuples, &r.ContextualRelations); err != nil {
		return nil, err
	}
	return c.client.pemba.RowFilter(ctx, r)
}

// ListPermissions is like [client.Client.ListPermissions], with the caller as the subject.
func (c *Caller) ListPermissions(ctx context.Context, q client.PermissionQuery) ([]string, error) {
	if err := c.FillQuery(&q.Subject, &q.ContextualTuples, &q.ContextualRelations); err != nil {
		return nil, err
	}
	return c.client.pemba.ListPermissions(ctx, q)
}
