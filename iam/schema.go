package iam

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"sync"
	"unsafe"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalogue"
)

// maxCatalogue is the maximum size of a catalogue's source, in bytes.
const maxCatalogue = 8 << 20

// cachedCatalogue is a parsed catalogue and the record that it was parsed from. It is current as
// long as the store returns a record at the same address.
type cachedCatalogue struct {
	record []byte
	*catalogue.Catalogue
}

// schema generates the engine's schema from the catalogue at a view.
func (s *Service) schema(v authz.ReservedView) (string, error) {
	c, err := s.catalogueAt(&v)
	if err != nil {
		return "", err
	}
	return c.Schema(), nil
}

// catalogueAt returns the catalogue at a view.
func (s *Service) catalogueAt(v *authz.ReservedView) (*catalogue.Catalogue, error) {
	record, ok := v.Record(catalogueKey)
	if !ok {
		return nil, notInitialized()
	}
	if cached := s.catalogue.Load(); cached != nil && unsafe.SliceData(cached.record) == unsafe.SliceData(record) && len(cached.record) == len(record) {
		return cached.Catalogue, nil
	}
	c, err := readCatalogue(record)
	if err != nil {
		return nil, err
	}
	s.catalogue.Store(&cachedCatalogue{record, c})
	return c, nil
}

// readCatalogue parses the record of a catalogue.
func readCatalogue(record []byte) (*catalogue.Catalogue, error) {
	source, err := unzip(record)
	if err != nil {
		return nil, internalError("read the catalog", err)
	}
	c, err := parseCatalogue(source)
	if err != nil {
		return nil, internalError("read the catalog", err)
	}
	return c, nil
}

// parseCatalogue parses the source of a catalogue. The built-in catalogue is parsed only once.
func parseCatalogue(source []byte) (*catalogue.Catalogue, error) {
	if bytes.Equal(source, catalogue.ShippedSource()) {
		return catalogue.Shipped(), nil
	}
	return catalogue.Parse(source)
}

// shippedRecord returns the compressed source of the built-in catalogue. Callers must not modify it.
var shippedRecord = sync.OnceValue(func() []byte { return zip(catalogue.ShippedSource()) })

// zip compresses a catalogue's source.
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
	source, err := io.ReadAll(io.LimitReader(r, maxCatalogue+1))
	if err == nil && len(source) > maxCatalogue {
		err = fmt.Errorf("more than %d bytes", maxCatalogue)
	}
	return source, err
}

// kindAt returns a kind of the catalogue at a view. field names the request field that holds the ID, for errors.
func (s *Service) kindAt(v *authz.ReservedView, field, id string) (*catalogue.Kind, error) {
	c, err := s.catalogueAt(v)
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

// GenerateSchema returns the schema for the catalogue in the IAM's tenant, whose records it reads with record. It needs
// no running node.
func GenerateSchema(record func(key string) (value []byte, revision uint64, ok bool)) (string, error) {
	value, _, ok := record(catalogueKey)
	if !ok {
		return "", notInitialized()
	}
	c, err := readCatalogue(value)
	if err != nil {
		return "", err
	}
	return c.Schema(), nil
}
