package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// RunsAs names the service accounts that a resource, such as a virtual machine, runs as. An empty ID means no
// account. The catalog defines which accounts each kind of resource accepts.
//
// The accounts must be in the same folder as the resource, and the caller must be allowed to use them. If the
// call has a UserToken, that permission is checked for the end user instead of the caller.
type RunsAs struct {
	AccountID string `json:"accountId,omitempty"`
	// NodeAccountID is the service account of the resource's nodes, if the resource is a cluster.
	NodeAccountID string `json:"nodeAccountId,omitempty"`
}

// Relations that link a resource to the accounts that it runs as. They grant no permissions.
const (
	accountRelation     = "account"
	nodeAccountRelation = "c.node_account"
)

// Fields of a registered resource.
const (
	FieldAccount     = "service_account_id"
	FieldNodeAccount = "node_service_account_id"
)

// accountsOf returns the accounts that a resource runs as.
func accountsOf(v *authz.ReservedView, r Resource) RunsAs {
	first := func(relation string) string {
		for t := range v.Tuples(tuple.Filter{Type: resourceType, ID: r.String(), Relation: relation}) {
			return t.Subject.ID
		}
		return ""
	}
	return RunsAs{first(accountRelation), first(nodeAccountRelation)}
}

// resourceRunningAs returns some resource that runs as the given account, and reports whether there is one.
func resourceRunningAs(v *authz.ReservedView, a *Account) (Resource, bool) {
	for _, f := range runsAsFilters(a) {
		for t := range v.Tuples(f) {
			return resourceOf(t.Object.ID), true
		}
	}
	return Resource{}, false
}

// runsAsFilters returns filters for the tuples that link an account to the resources that run as it.
func runsAsFilters(a *Account) []tuple.Filter {
	own, ofNodes := grantedTo(a.subject()), grantedTo(a.subject())
	own.Relation = accountRelation
	ofNodes.Relation = nodeAccountRelation
	return []tuple.Filter{own, ofNodes}
}

// UpdateResource changes the service accounts that a resource runs as. The resource keeps its access
// bindings. The fields argument selects what to change: FieldAccount, FieldNodeAccount or both.
func (s *Service) UpdateResource(ctx context.Context, call *Call, r Resource, accounts RunsAs, fields []string) (*Operation, error) {
	return s.change(ctx, call, "UpdateResource", "Change the service accounts of a resource", func(c *change) error {
		kind, err := c.authorizeRegistration(r)
		if err != nil {
			return err
		}
		parent, ok := parentOf(c.view, r)
		if !ok {
			return notFound(r)
		}
		path, err := c.requireActive(r)
		if err != nil {
			return err
		}
		c.write.Require = append(c.write.Require, c.relationUnmodified(r.object(), accountRelation), c.relationUnmodified(r.object(), nodeAccountRelation))
		old := accountsOf(c.view, r)
		next := old
		if slices.Contains(fields, FieldAccount) {
			next.AccountID = accounts.AccountID
		}
		if slices.Contains(fields, FieldNodeAccount) {
			next.NodeAccountID = accounts.NodeAccountID
		}
		c.op.Resource = r
		c.op.Parent = parent
		return c.setAccounts(kind, r, path, old, next)
	})
}

// setAccounts replaces the service accounts that r runs as. The path must contain r's ancestors.
func (c *change) setAccounts(kind *catalog.Kind, r Resource, path []Resource, old, next RunsAs) error {
	if next != old && next != (RunsAs{}) {
		c.announceAccount(r, path)
	}
	if err := c.setAccount(kind.Account, r, path, FieldAccount, accountRelation, old.AccountID, next.AccountID); err != nil {
		return err
	}
	return c.setAccount(kind.NodeAccount, r, path, FieldNodeAccount, nodeAccountRelation, old.NodeAccountID, next.NodeAccountID)
}

// setAccount replaces one of a resource's service accounts. It enforces the given AccountUse, which specifies
// whether the account is required, optional or forbidden.
func (c *change) setAccount(use catalog.AccountUse, r Resource, path []Resource, field, relation, old, next string) error {
	switch {
	case next == "" && use == catalog.RequiredAccount:
		return invalid(field, "", fmt.Sprintf("a %s needs a service account", r.Kind), "name a service account in the same folder")
	case next != "" && use == catalog.NoAccount:
		return invalid(field, next, fmt.Sprintf("a %s does not accept this account", r.Kind),
			`omit it; "pemba iam catalog kinds" shows which accounts a kind takes`)
	case next == old:
		return nil
	}
	if old != "" {
		c.remove(tuple.Tuple{Object: r.object(), Relation: relation, Subject: Subject{ServiceAccount, old}.tuple()})
	}
	if next == "" {
		return nil
	}
	if err := c.authorizeAccountUse(next, path); err != nil {
		return err
	}
	c.add(tuple.Tuple{Object: r.object(), Relation: relation, Subject: Subject{ServiceAccount, next}.tuple()})
	return nil
}

// authorizeAccountUse checks that the caller may run a resource as a service account, and that the account is
// in the resource's folder. The path holds the resource's ancestors. If the call is made for an end user,
// that user's permissions are checked instead of the caller's.
func (c *change) authorizeAccountUse(accountID string, path []Resource) error {
	if c.user != nil {
		// Check as the end user, and switch back to the caller on return.
		defer c.withCaller(c.caller)
		c.withCaller(c.user)
	}
	a, err := c.account(accountID, "iam.serviceAccounts.use")
	if err != nil {
		return err
	}
	if err := c.authorizeActAs(a.subject()); err != nil {
		return err
	}
	if !slices.Contains(path, Resource{FolderKind, a.FolderID}) {
		return detailedError(apierr.InvalidState, apierr.Case("folder_mismatch"), fmt.Sprintf("service account %s is not in the same folder as the resource", a.ID),
			"use a service account in the same folder")
	}
	return nil
}

// authenticateUser authenticates the end user if Call.UserToken is set. It makes the commit fail if the
// user's token becomes invalid in the meantime.
func (c *change) authenticateUser() error {
	if c.call.UserToken == "" {
		return nil
	}
	user, err := c.s.caller(c.view, c.call.UserToken)
	var e *Error
	// Say which token was rejected, so that the calling service does not blame its own.
	if errors.As(err, &e) && e.Code() == apierr.CodeUnauthenticated {
		userErr := *e
		userErr.Message = userTokenField + ": " + e.Message
		userErr.Metadata = map[string]string{"field": userTokenField}
		return &userErr
	}
	if err != nil {
		return err
	}
	c.user = user
	c.write.Require = append(c.write.Require, user.dependsOn...)
	return nil
}

// userTokenField is the request field from which Call.UserToken comes.
const userTokenField = "user_iam_token"
