package iam

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// maxCatalog is the maximum size of a catalog's source, in bytes.
const maxCatalog = 8 << 20

// cachedCatalog is a parsed catalog and the record that it was parsed from. Records are immutable, so the
// cache is valid as long as the stored record has the same address.
type cachedCatalog struct {
	record []byte
	*catalog.Catalog
}

// schema generates the engine's schema from the catalog at a view.
func (s *Service) schema(v authz.ReservedView) (string, error) {
	c, err := s.catalogAt(&v)
	if err != nil {
		return "", err
	}
	return c.Schema(), nil
}

// catalogAt returns the catalog at a view.
func (s *Service) catalogAt(v *authz.ReservedView) (*catalog.Catalog, error) {
	record, ok := v.Record(catalogKey)
	if !ok {
		return nil, notInitialized()
	}
	if cached := s.catalog.Load(); cached != nil && unsafe.SliceData(cached.record) == unsafe.SliceData(record) && len(cached.record) == len(record) {
		return cached.Catalog, nil
	}
	c, err := readCatalog(record)
	if err != nil {
		return nil, err
	}
	s.catalog.Store(&cachedCatalog{record, c})
	return c, nil
}

// readCatalog parses the record of a catalog.
func readCatalog(record []byte) (*catalog.Catalog, error) {
	source, err := unzip(record)
	if err != nil {
		return nil, internalError("read the catalog", err)
	}
	c, err := parseCatalog(source)
	if err != nil {
		return nil, internalError("read the catalog", err)
	}
	return c, nil
}

// parseCatalog parses the source of a catalog. The built-in catalog is parsed only once.
func parseCatalog(source []byte) (*catalog.Catalog, error) {
	if bytes.Equal(source, catalog.ShippedSource()) {
		return catalog.Shipped(), nil
	}
	return catalog.Parse(source)
}

// shippedRecord returns the compressed source of the built-in catalog. Callers must not modify it.
var shippedRecord = sync.OnceValue(func() []byte { return zip(catalog.ShippedSource()) })

// zip compresses a catalog's source.
func zip(source []byte) []byte {
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, gzip.BestCompression)
	_, _ = w.Write(source) // writing to memory does not fail
	w.Close()
	return out.Bytes()
}

func unzip(record []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(record))
	if err != nil {
		return nil, err
	}
	source, err := io.ReadAll(io.LimitReader(r, maxCatalog+1))
	if err != nil {
		return nil, err
	}
	if len(source) > maxCatalog {
		return nil, fmt.Errorf("more than %d bytes", maxCatalog)
	}
	return source, nil
}

// kindAt looks up a resource kind in the catalog at the view v. If the kind is unknown, the error refers to
// the given request field.
func (s *Service) kindAt(v *authz.ReservedView, field, id string) (*catalog.Kind, error) {
	c, err := s.catalogAt(v)
	if err != nil {
		return nil, err
	}
	kind, ok := c.Kind(id)
	if !ok {
		return nil, invalid(field, id, "unknown resource kind", "\"pemba iam catalog kinds\" lists all kinds")
	}
	return kind, nil
}

// permissionOn returns the permission that an action needs on a resource. For example, "get" on a
// folder needs resource-manager.folders.get. It fails if the resource does not exist.
func (s *Service) permissionOn(v *authz.ReservedView, resource Resource, action string) (string, error) {
	kind, err := s.kindAt(v, "resource", resource.Kind)
	if err != nil {
		return "", err
	}
	if !resourceExists(v, resource) {
		return "", notFound(resource)
	}
	return kind.Permissions + "." + action, nil
}

// resourceExists reports whether a resource exists. An organization exists if it has a record.
// Any other resource exists if it has a parent.
func resourceExists(v *authz.ReservedView, r Resource) bool {
	if r.Kind == OrganizationKind {
		_, ok := v.Record(organizationKey(r.ID))
		return ok
	}
	_, ok := parentOf(v, r)
	return ok
}

// GenerateSchema generates the engine's schema from the stored role catalog. It reads the IAM's records
// through a callback, so it needs no running node.
func GenerateSchema(record func(key string) (value []byte, revision uint64, ok bool)) (string, error) {
	value, _, ok := record(catalogKey)
	if !ok {
		return "", notInitialized()
	}
	c, err := readCatalog(value)
	if err != nil {
		return "", err
	}
	return c.Schema(), nil
}

// schemaNames maps permissions and roles of a catalog to their names in the schema.
type schemaNames struct {
	catalog  *catalog.Catalog
	inSchema map[string]string
	// checkedAt is the StateID of the last view in which this catalog was current, or 0. For a view with the
	// same StateID, the catalog need not be read again.
	checkedAt atomic.Uint64
}

// schemaName returns the name that a permission or role has in the schema, or "" for a custom role. Any other name is an
// error, so that callers cannot query the schema's internal relations.
func (s *Service) schemaName(v *authz.ReservedView, name string) (string, error) {
	names, err := s.namesAt(v)
	if err != nil {
		return "", err
	}
	if inSchema, ok := names.inSchema[name]; ok {
		return inSchema, nil
	}
	if _, custom := v.Record(roleKey(name)); custom {
		return "", nil
	}
	return "", &Error{
		Reason:  apierr.ReferenceNotFound,
		Detail:  apierr.ResourceType("permission"),
		Field:   "permission",
		Value:   name,
		Message: "unknown permission or role",
		Fix:     "use a permission or a role from the catalog",
	}
}

// namesAt returns the schema names for the catalog of a view. It caches the result.
func (s *Service) namesAt(v *authz.ReservedView) (*schemaNames, error) {
	names := s.names.Load()
	stateID := v.StateID()
	if names != nil && stateID != 0 && names.checkedAt.Load() == stateID {
		return names, nil
	}
	c, err := s.catalogAt(v)
	if err != nil {
		return nil, err
	}
	if names == nil || names.catalog != c {
		names = namesOf(c)
		s.names.Store(names)
	}
	names.checkedAt.Store(stateID)
	return names, nil
}

func namesOf(c *catalog.Catalog) *schemaNames {
	n := &schemaNames{catalog: c, inSchema: map[string]string{}}
	for _, p := range c.Permissions() {
		n.inSchema[p] = catalog.NameOf(p)
	}
	for _, r := range c.Roles() {
		n.inSchema[r.ID] = catalog.NameOf(r.ID)
	}
	return n
}
