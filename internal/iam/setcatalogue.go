package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

const (
	// maxZipped is the maximum size of a compressed catalogue, which must fit into
	// one command.
	maxZipped = 900 << 10

	// maxCatalogueSchema is the maximum size of the schema of a catalogue, in bytes.
	maxCatalogueSchema = 8 << 20
)

// Catalogue returns the source of the current catalogue.
func (s *Service) Catalogue(ctx context.Context, call *Call) (source []byte, err error) {
	v, _, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	record, ok := v.Record(catalogueKey)
	if !ok {
		return nil, notInitialized()
	}
	if source, err = unzip(record); err != nil {
		return nil, internalError("read the catalogue", err)
	}
	return source, nil
}

// Kinds lists the kinds of resources in the current catalogue by ID. The result is
// shared: do not change it.
func (s *Service) Kinds(ctx context.Context, call *Call) ([]*catalogue.Kind, error) {
	v, _, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	c, err := s.catalogueAt(v)
	if err != nil {
		return nil, err
	}
	return c.Kinds(), nil
}

// SetCatalogue replaces the catalogue of kinds, permissions and roles for all
// organizations. Roles that are granted and permissions that custom roles use cannot
// be removed. The caller must be an operator.
func (s *Service) SetCatalogue(ctx context.Context, call *Call, source []byte) (*Operation, error) {
	if len(source) > maxCatalogue {
		return nil, invalid("catalogue", "", fmt.Sprintf("the catalogue is larger than %d bytes", maxCatalogue), "make it smaller")
	}
	// Check the permission first: parsing a catalogue is expensive.
	precheck, err := s.begin(ctx, call)
	if err != nil {
		return nil, err
	}
	precheck.op = &Operation{}
	if err := precheck.requireOperator(); err != nil {
		return nil, err
	}
	next, err := newCatalogue(source)
	if err != nil {
		return nil, err
	}
	zipped := zip(source)
	if len(zipped) > maxZipped {
		return nil, invalid("catalogue", "", fmt.Sprintf("the compressed catalogue has %d bytes; the limit is %d", len(zipped), maxZipped), "make it smaller")
	}
	return s.change(ctx, call, "SetCatalogue", "Set the catalogue of roles", func(c *change) error {
		if err := c.requireOperator(); err != nil {
			return err
		}
		current, err := s.catalogueAt(c.view)
		if err != nil {
			return err
		}
		return c.replaceCatalogue(current, next, zipped)
	})
}

// replaceCatalogue replaces the current catalogue with next, whose compressed source is zipped. The
// change fails if next lacks a role that is granted or a permission that a custom role uses.
func (c *change) replaceCatalogue(current, next *catalogue.Catalogue, zipped []byte) error {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: catalogueKey})
	if err := c.requireRemovedPermissionsUnused(current, next); err != nil {
		return err
	}
	if err := c.s.checkCompiles(c.ctx, next); err != nil {
		return err
	}
	for _, r := range current.Roles() {
		if _, stays := next.Role(r.ID); !stays {
			c.write.RemovedRelations = append(c.write.RemovedRelations, authz.Relation{Type: resourceType, Name: catalogue.RelationOf(r.ID)})
		}
	}
	c.putBytes(catalogueKey, zipped)
	c.write.WriteSchema = true
	return nil
}

// newCatalogue parses a catalogue and checks its limits.
func newCatalogue(source []byte) (*catalogue.Catalogue, error) {
	next, err := catalogue.Parse(source)
	if err != nil {
		return nil, invalid("catalogue", "", err.Error(), "correct it there")
	}
	return next, checkRequiredEntries(next)
}

// checkCompiles refuses a catalogue whose schema is too large or does not compile. Such a schema
// would disable the IAM.
func (s *Service) checkCompiles(ctx context.Context, next *catalogue.Catalogue) error {
	text := next.Schema()
	if n := len(text); n > maxCatalogueSchema {
		return invalid("catalogue", "", fmt.Sprintf("the schema of the catalogue has %d bytes; the limit is %d", n, maxCatalogueSchema),
			"use fewer roles and permissions, or permissions that more roles share")
	}
	err := s.tenant.CheckSchema(ctx, text)
	var e *Error
	if errors.As(err, &e) && e.Code() == apierr.CodeInvalidArgument {
		return invalid("catalogue", "", "the catalogue does not compile: "+err.Error(), "use fewer roles and permissions")
	}
	return err
}

// extraPermissions are the permissions that this package checks in addition to the permissions on
// its own kinds of resources. Every catalogue must contain them.
var extraPermissions = []string{
	"iam.roles.create", "iam.roles.update", "iam.roles.delete",
	"iam.refreshTokens.list", "iam.refreshTokens.revoke",
	"organization-manager.users.create", "organization-manager.users.list", "organization-manager.users.delete",
	"iam.quotas.get", "resource-manager.quotas.get", "quota-manager.quotaLimits.get",
	listEvents,
}

// neededPermissions returns the permissions that every catalogue must contain. These are
// extraPermissions and the built-in permissions on the kinds in builtInKinds.
func neededPermissions() []string {
	all := slices.Clone(extraPermissions)
	for _, k := range builtInKinds {
		kind, ok := catalogue.Shipped().Kind(k)
		for _, p := range catalogue.Shipped().Permissions() {
			if ok && strings.HasPrefix(p, kind.Permissions+".") {
				all = append(all, p)
			}
		}
	}
	return all
}

// checkRequiredEntries rejects a catalogue that lacks a kind, permission or role that this package
// needs.
func checkRequiredEntries(c *catalogue.Catalogue) error {
	lacks := func(what string) error {
		return invalid("catalogue", "", "it lacks "+what+", which the IAM itself needs", "keep it as in the default catalogue")
	}
	for _, k := range builtInKinds {
		kind, ok := c.Kind(k)
		if !ok {
			return lacks("the kind " + k)
		}
		shipped, _ := catalogue.Shipped().Kind(k)
		if shipped != nil && kind.Permissions != shipped.Permissions {
			return lacks("the prefix " + shipped.Permissions + " of the kind " + k)
		}
	}
	for _, p := range neededPermissions() {
		if !c.HasPermission(p) {
			return lacks("the permission " + p)
		}
	}
	for _, id := range []string{CloudOwner, OrganizationOwner} {
		if r, ok := c.Role(id); !ok || !r.Owner {
			return lacks("the owners' role " + id)
		}
	}
	return nil
}
