package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/tuple"
)

// RunsAs names the service accounts that a resource runs as, "" = none. The catalogue says
// which of them a kind takes. They must be in the same folder as the resource. The user of
// Call.UserToken, or without one the caller, must be allowed to use them.
type RunsAs struct {
	AccountID     string `json:"accountId,omitempty"`
	NodeAccountID string `json:"nodeAccountId,omitempty"` // of a cluster's nodes
}

// Relations that name these accounts. They grant nothing.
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

// UpdateResource changes the accounts that a resource runs as. Its access bindings stay. fields
// are FieldAccount and FieldNodeAccount.
func (s *Service) UpdateResource(ctx context.Context, call *Call, r Resource, as RunsAs, fields []string) (*Operation, error) {
	return s.change(ctx, call, "UpdateResource", "Change the service accounts of a resource", func(c *change) error {
		kind, err := c.registrable(r)
		if err != nil {
			return err
		}
		parent, ok := parentOf(c.view, r)
		if !ok {
			return notFound(r)
		}
		path, err := c.mustBeActive(r)
		if err != nil {
			return err
		}
		c.write.Require = append(c.write.Require, c.rowUnmodified(r.object(), accountRelation), c.rowUnmodified(r.object(), nodeAccountRelation))
		was := accountsOf(c.view, r)
		next := was
		if slices.Contains(fields, FieldAccount) {
			next.AccountID = as.AccountID
		}
		if slices.Contains(fields, FieldNodeAccount) {
			next.NodeAccountID = as.NodeAccountID
		}
		c.op.Resource, c.op.Parent = r, parent
		c.write.Reserved = next == RunsAs{}
		return c.runAs(kind, r, path, was, next)
	})
}

// runAs changes the accounts of a resource with this path above it.
func (c *change) runAs(kind *catalogue.Kind, r Resource, path []Resource, was, next RunsAs) error {
	if err := c.runAsOne(kind.Account, r, path, FieldAccount, accountRelation, was.AccountID, next.AccountID); err != nil {
		return err
	}
	return c.runAsOne(kind.NodeAccount, r, path, FieldNodeAccount, nodeAccountRelation, was.NodeAccountID, next.NodeAccountID)
}

func (c *change) runAsOne(use catalogue.AccountUse, r Resource, path []Resource, field, relation, was, next string) error {
	switch {
	case next == "" && use == catalogue.RequiredAccount:
		return invalid(field, "", fmt.Sprintf("a %s needs a service account", r.Kind), "name a service account in the same folder")
	case next != "" && use == catalogue.NoAccount:
		return invalid(field, next, fmt.Sprintf("a %s does not accept this account", r.Kind), "omit it; \"pemba iam kinds\" shows which accounts a kind takes")
	case next == was:
		return nil
	}
	if was != "" {
		c.remove(tuple.Tuple{Object: r.object(), Relation: relation, Subject: Subject{ServiceAccount, was}.tuple()})
	}
	if next == "" {
		return nil
	}
	if err := c.mayUse(next, path); err != nil {
		return err
	}
	c.add(tuple.Tuple{Object: r.object(), Relation: relation, Subject: Subject{ServiceAccount, next}.tuple()})
	return nil
}

// mayUse refuses an account that the user, or without one the caller, may not use, and one of
// another folder than that of path.
func (c *change) mayUse(accountID string, path []Resource) error {
	if c.user != nil {
		defer c.as(c.caller)
		c.as(c.user)
	}
	a, err := c.account(accountID, "iam.serviceAccounts.use")
	if err != nil {
		return err
	}
	if err := c.mayActAs(a.subject()); err != nil {
		return err
	}
	if !slices.Contains(path, Resource{FolderKind, a.FolderID}) {
		return newError(apierr.OtherFolder, fmt.Sprintf("service account %s is not in the same folder as the resource", a.ID),
			"use a service account in the same folder")
	}
	return nil
}

// authenticateUser authenticates the user of Call.UserToken, and makes the commit fail if the token
// is no longer valid by then.
func (c *change) authenticateUser() error {
	if c.call.UserToken == "" {
		return nil
	}
	user, err := c.s.caller(c.view, c.call.UserToken)
	var e *Error
	if errors.As(err, &e) && e.Code() == apierr.CodeUnauthenticated { // not the caller
		of := *e
		of.Message, of.Metadata = userTokenField+": "+e.Message, map[string]string{"field": userTokenField}
		return &of
	}
	if err != nil {
		return err
	}
	c.user = user
	c.write.Require = append(c.write.Require, user.dependsOn...)
	return nil
}

const userTokenField = "user_iam_token"
