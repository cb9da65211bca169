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
	// The same amount is reserved for custom roles.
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
	custom, err := c.checkCustomRoles(next)
	if err != nil {
		return err
	}
	if err := c.s.checkCompiles(c.ctx, next, custom); err != nil {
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

// checkCompiles refuses a catalogue whose schema, including the existing custom roles,
// does not compile or leaves too little room for more custom roles. Such a schema
// would disable the IAM.
func (s *Service) checkCompiles(ctx context.Context, next *catalogue.Catalogue, custom []catalogue.CustomRole) error {
	if n := len(next.Schema(nil)); n > maxCatalogueSchema {
		return invalid("catalogue", "", fmt.Sprintf("the schema of the catalogue has %d bytes; the limit is %d", n, maxCatalogueSchema),
			"use fewer roles and permissions, or permissions that more roles share")
	}
	err := s.tenant.CheckSchema(ctx, next.Schema(custom))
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

// checkCustomRoles returns all custom roles, after checking that they are compatible with the
// catalogue next. That catalogue must have all their permissions and must not reuse their IDs.
func (c *change) checkCustomRoles(next *catalogue.Catalogue) ([]catalogue.CustomRole, error) {
	var ids []string
	if _, err := c.load(customRolesKey, &ids); err != nil {
		return nil, err
	}
	var all []catalogue.CustomRole
	for _, id := range ids {
		var r Role
		if found, err := load(c.view, roleKey(id), &r); err != nil || !found {
			return nil, internalError("read a custom role", fmt.Errorf("custom role %s: found %v: %w", id, found, err))
		}
		if _, taken := next.Role(id); taken {
			return nil, newError(apierr.RoleTaken, fmt.Sprintf("the catalogue has a role %s, but this is the ID of a custom role", id), "use another ID")
		}
		if i := slices.IndexFunc(r.Permissions, func(p string) bool { return !next.HasPermission(p) }); i >= 0 {
			return nil, newError(apierr.PermissionInUse, fmt.Sprintf("the catalogue lacks permission %s, which custom role %s has", r.Permissions[i], id),
				"keep it, or remove it from the role first")
		}
		all = append(all, catalogue.CustomRole{ID: id, Permissions: r.Permissions})
	}
	return all, nil
}
