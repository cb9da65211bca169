package iam

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Account is a service account.
type Account struct {
	ID        string `json:"id"`
	FolderID  string `json:"folderId"`
	CloudID   string `json:"cloudId"`   // the name is unique within this cloud
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
	About
	Suspended bool `json:"suspended,omitempty"`
	// ExpiresAt is the time at which the account expires, in Unix nanoseconds. An expired account cannot
	// authenticate. Zero means no expiry.
	ExpiresAt int64 `json:"expiresAt,omitempty"`
	// Scopes holds the account's privileges in pemba's non-IAM APIs. They are granted by an operator.
	Scopes ScopeGrant `json:"scopes,omitzero"`
}

func (a *Account) resource() Resource { return Resource{ServiceAccountKind, a.ID} }

func (a *Account) subject() Subject { return Subject{ServiceAccount, a.ID} }

// AccountUpdate changes the named fields of an account.
type AccountUpdate struct {
	ID string
	About
	ExpiresAt int64
	// Fields selects what to change: FieldName, FieldDescription, FieldLabels or FieldExpiresAt.
	Fields []string
}

// CreateAccount creates a service account in a folder.
func (s *Service) CreateAccount(ctx context.Context, call *Call, folder string, about About, expiresAt int64) (*Operation, error) {
	if err := checkID("folder_id", folder); err != nil {
		return nil, err
	}
	if err := about.check(); err != nil {
		return nil, err
	}

	return s.change(ctx, call, "CreateServiceAccount", "Create service account", func(c *change) error {
		parent := Resource{FolderKind, folder}
		path, err := c.requireActive(parent)
		if err != nil {
			return err
		}
		if err := c.require("iam.serviceAccounts.create", parent); err != nil {
			return err
		}

		cloud := path[1]
		a := &Account{ID: credential.NewID(iamIDPrefix), FolderID: folder, CloudID: cloud.ID, CreatedAt: c.view.Time, About: about, ExpiresAt: expiresAt}
		if err := c.checkExpiry(expiresAt); err != nil {
			return err
		}
		if err := c.claimName(cloud, ServiceAccountKind, a.Name, a.ID); err != nil {
			return err
		}

		c.putAccount(a)
		c.place(a.resource(), parent)
		c.op.Account = a
		return nil
	})
}

// checkExpiry rejects an expiry time, in Unix nanoseconds, that is not in the future.
// Zero means no expiry and is valid.
func (c *change) checkExpiry(ns int64) error {
	if ns != 0 && ns <= c.view.Time {
		return invalid("expires_at", "", "the time is in the past", "use a time in the future, or none")
	}
	return nil
}

// putAccount stores an account. If the account is suspended or has an expiry time, putAccount also stores a
// disabledRecord, which authentication checks.
func (c *change) putAccount(a *Account) {
	c.put(accountKey(a.ID), a)
	if a.Suspended || a.ExpiresAt != 0 {
		c.put(disabledKey(a.ID), disabledRecord{Suspended: a.Suspended, ExpiresAt: a.ExpiresAt})
	} else {
		c.drop(disabledKey(a.ID))
	}
}

// dropAccount deletes an account's records, including its reserved name and its scopes.
func (c *change) dropAccount(a *Account) {
	c.drop(accountKey(a.ID))
	c.drop(disabledKey(a.ID))
	c.releaseName(Resource{CloudKind, a.CloudID}, ServiceAccountKind, a.Name)
	if !a.Scopes.IsZero() {
		c.remove(a.scopesEntry())
	}
}

// account loads a service account and checks that the caller has the given permission on it.
func (c *change) account(id, permission string) (*Account, error) {
	var a Account
	return &a, c.get("service_account_id", Resource{ServiceAccountKind, id}, permission, &a)
}

// Account returns a service account.
func (s *Service) Account(ctx context.Context, call *Call, id string) (*Account, error) {
	var a Account
	if err := s.get(ctx, call, "service_account_id", Resource{ServiceAccountKind, id}, accountKey(id), &a); err != nil {
		return nil, err
	}
	return &a, nil
}

// Accounts lists the service accounts of a folder by name. If name is set, it
// returns only the account with that name.
func (s *Service) Accounts(ctx context.Context, call *Call, folder, name string, p Page) ([]*Account, string, error) {
	parent := Resource{FolderKind, folder}
	return listChildren[Account](ctx, s, call, p, "folder_id", parent, "iam.serviceAccounts.list", ServiceAccountKind, name)
}

// UpdateAccount changes an account's metadata.
func (s *Service) UpdateAccount(ctx context.Context, call *Call, u AccountUpdate) (*Operation, error) {
	if err := u.About.checkUpdate(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "UpdateServiceAccount", "Update service account", func(c *change) error {
		a, err := c.account(u.ID, "iam.serviceAccounts.update")
		if err != nil {
			return err
		}
		name := a.Name
		a.update(u.About, u.Fields)
		if slices.Contains(u.Fields, FieldExpiresAt) {
			if err := c.checkExpiry(u.ExpiresAt); err != nil {
				return err
			}
			if err := c.authorizeExpiryChange(a, u.ExpiresAt); err != nil {
				return err
			}
			a.ExpiresAt = u.ExpiresAt
		}
		if err := c.rename(Resource{CloudKind, a.CloudID}, ServiceAccountKind, name, a.Name, a.ID); err != nil {
			return err
		}
		c.putAccount(a)
		c.op.Resource = a.resource()
		c.op.Account = a
		return nil
	})
}

// authorizeExpiryChange returns an error unless the caller may set an account's expiry time. A later expiry
// extends the account's access and an earlier expiry revokes access, so the two cases need different
// privileges.
func (c *change) authorizeExpiryChange(a *Account, expiresAt int64) error {
	if expiresAt == a.ExpiresAt {
		return nil
	}
	extends := expiresAt == 0 || (a.ExpiresAt != 0 && expiresAt > a.ExpiresAt)
	if extends {
		return c.authorizeActAs(a.subject())
	}
	if err := c.authorizeAccessRemoval(a.subject()); err != nil {
		return err
	}
	return c.requireOwnerRolesOf(a.subject())
}

// SuspendAccount stops an account from authenticating until ReactivateAccount.
func (s *Service) SuspendAccount(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.setSuspended(ctx, call, id, true, "SuspendServiceAccount", "Suspend service account", "iam.serviceAccounts.suspend")
}

// ReactivateAccount reverses SuspendAccount.
func (s *Service) ReactivateAccount(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.setSuspended(ctx, call, id, false, "ReactivateServiceAccount", "Reactivate service account", "iam.serviceAccounts.reactivate")
}

// setSuspended suspends or reactivates a service account.
func (s *Service) setSuspended(ctx context.Context, call *Call, id string, suspend bool, kind, description, permission string) (*Operation, error) {
	return s.change(ctx, call, kind, description, func(c *change) error {
		a, err := c.account(id, permission)
		if err != nil {
			return err
		}
		if a.Suspended == suspend {
			return detailedError(apierr.InvalidState, apierr.Case("state_unchanged"), "the service account is already in this state", "no change is necessary")
		}
		// Reactivation gives the account all its access back, so the caller must be allowed to
		// act as the account.
		authorize := c.authorizeActAs
		if suspend {
			authorize = c.authorizeAccessRemoval
		}
		if err := authorize(a.subject()); err != nil {
			return err
		}
		a.Suspended = suspend
		c.putAccount(a)
		c.op.Resource = a.resource()
		c.op.Account = a
		return nil
	})
}

// DeleteAccount deletes a service account and its keys. It also removes the roles granted to the account, and
// the bindings that control access to the account.
func (s *Service) DeleteAccount(ctx context.Context, call *Call, id string) (*Operation, error) {
	op, err := s.change(ctx, call, "DeleteServiceAccount", "Delete service account", func(c *change) error {
		a, err := c.account(id, "iam.serviceAccounts.delete")
		if err != nil {
			return err
		}
		if err := c.requireUnused(a); err != nil {
			return err
		}
		c.dropAccount(a)
		c.op.Resource = a.resource()
		return c.removeReferences(a.resource(), a.subject())
	})
	a := Account{ID: id}
	return s.finishDeletion(ctx, call, op, err, deletion{Resource: a.resource(), Subject: a.subject()})
}
