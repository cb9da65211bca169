package iam

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Registrar is a service account that may register resources of a service.
type Registrar struct {
	Service   string // such as "compute", which owns the kinds compute.*
	AccountID string
}

// maxRegistrars limits the number of registrars of one service.
const maxRegistrars = 100

// registrarsKey is the key of the record that maps each service to the IDs of its registrars. Registrars are
// listed here instead of being given a role, because a folder's administrators could grant themselves such a
// role.
const registrarsKey = "registrars"

// serviceOf returns the service that owns a kind of resource.
func serviceOf(kind string) string {
	service, _, _ := strings.Cut(kind, ".")
	return service
}

// registrars returns the account IDs of each service's registrars. It makes the commit fail if
// they change in the meantime.
func (c *change) registrars() (map[string][]string, error) {
	all := map[string][]string{}
	_, err := c.load(registrarsKey, &all)
	return all, err
}

// requireRegistrar returns an error unless the caller is a registrar of the service or an operator. Resource
// IDs are unique across all folders. Without this check, any caller could register the ID of somebody else's
// resource and become its administrator.
func (c *change) requireRegistrar(service string) error {
	all, err := c.registrars()
	if err != nil {
		return err
	}
	who := c.caller.Subject
	if who.Type == ServiceAccount && slices.Contains(all[service], who.ID) {
		return nil
	}
	// Operators are the owners of the first organization.
	first, err := firstOrganization(c.view)
	if err != nil {
		return err
	}
	if ok, err := c.callerHas(OrganizationOwner, first); err != nil || ok {
		return err
	}
	account := "serviceAccount:ID"
	if who.Type == ServiceAccount {
		account = who.String()
	}
	return &Error{
		Reason:   apierr.CallerNotRegistrar,
		Value:    service,
		Message:  fmt.Sprintf("%s may not register resources of the service %s", who, service),
		Fix:      fmt.Sprintf("if this account belongs to that service, have an operator run: pemba iam admin registrar add %s %s", service, account),
		Metadata: map[string]string{"service": service, "subject": who.String()},
	}
}

// requireRegistrarPrivilegesOf checks that the caller may register resources for every service that the given
// account is a registrar of.
func (c *change) requireRegistrarPrivilegesOf(account Subject) error {
	all, err := c.registrars()
	if err != nil {
		return err
	}
	for _, service := range slices.Sorted(maps.Keys(all)) {
		if slices.Contains(all[service], account.ID) {
			if err := c.requireRegistrar(service); err != nil {
				return err
			}
		}
	}
	return nil
}

// AddRegistrar lets a service account register and unregister the resources of a
// service, in every organization. The caller must be an operator.
func (s *Service) AddRegistrar(ctx context.Context, call *Call, r Registrar) (*Operation, error) {
	return s.changeRegistrars(ctx, call, r, "AddRegistrar", "Add registrar", func(c *change, ids []string) ([]string, error) {
		known, err := s.catalogAt(c.view)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(known.Kinds(), func(k *catalog.Kind) bool { return serviceOf(k.ID) == r.Service }) {
			return nil, invalid("service", r.Service, "this service has no resource kinds",
				`use the part of a kind before the dot; "pemba iam catalog kinds" lists all kinds`)
		}

		var a Account
		if found, err := c.load(accountKey(r.AccountID), &a); err != nil || !found {
			return nil, orNotFound(err, Resource{ServiceAccountKind, r.AccountID})
		}

		if slices.Contains(ids, r.AccountID) {
			return ids, nil
		}
		if len(ids) == maxRegistrars {
			return nil, &Error{
				Reason:  apierr.QuotaExceeded,
				Detail:  apierr.LimitName("registrars"),
				Limit:   maxRegistrars,
				Value:   r.Service,
				Message: fmt.Sprintf("the service %s has %d registrars, the maximum", r.Service, maxRegistrars),
				Fix:     "remove one first",
				Err:     &LimitError{Name: "iam.registrars.count", Limit: maxRegistrars, Usage: maxRegistrars, Required: maxRegistrars + 1},
			}
		}
		return append(ids, r.AccountID), nil
	})
}

// RemoveRegistrar stops a service account from registering the resources of a service. Resources
// that it has already registered are kept. The caller must be an operator.
func (s *Service) RemoveRegistrar(ctx context.Context, call *Call, r Registrar) (*Operation, error) {
	return s.changeRegistrars(ctx, call, r, "RemoveRegistrar", "Remove registrar", func(c *change, ids []string) ([]string, error) {
		i := slices.Index(ids, r.AccountID)
		if i < 0 {
			return nil, &Error{
				Reason:  apierr.ResourceNotFound,
				Detail:  apierr.ResourceType("registrar"),
				Value:   r.AccountID,
				Message: fmt.Sprintf("%s is not a registrar of the service %q", Subject{ServiceAccount, r.AccountID}, r.Service),
				Fix:     "\"pemba iam admin registrar list\" shows all registrars",
			}
		}
		return slices.Delete(ids, i, i+1), nil
	})
}

// changeRegistrars passes the account IDs of r.Service's registrars to the edit callback, and stores the
// result.
func (s *Service) changeRegistrars(ctx context.Context, call *Call, r Registrar, kind, description string,
	edit func(c *change, ids []string) ([]string, error)) (*Operation, error) {
	if err := checkID("service_account_id", r.AccountID); err != nil {
		return nil, err
	}
	return s.change(ctx, call, kind, description, func(c *change) error {
		if err := c.requireOperator(); err != nil {
			return err
		}
		all, err := c.registrars()
		if err != nil {
			return err
		}
		if all[r.Service], err = edit(c, all[r.Service]); err != nil {
			return err
		}
		if len(all[r.Service]) == 0 {
			delete(all, r.Service)
		}
		c.put(registrarsKey, all)
		return nil
	})
}

// Registrars lists all registrars, sorted by service. The caller must be an operator.
func (s *Service) Registrars(ctx context.Context, call *Call) ([]Registrar, error) {
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	first, err := firstOrganization(v)
	if err != nil {
		return nil, err
	}
	if err := caller.requirePermission(ctx, v, OrganizationOwner, first); err != nil {
		return nil, err
	}
	all := map[string][]string{}
	if _, err := load(v, registrarsKey, &all); err != nil {
		return nil, err
	}
	var out []Registrar
	for _, service := range slices.Sorted(maps.Keys(all)) {
		for _, id := range all[service] {
			out = append(out, Registrar{service, id})
		}
	}
	return out, nil
}
