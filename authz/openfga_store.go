package authz

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/oklog/ulid/v2"

	"github.com/pemba-authz/pemba/authz/internal/cursor"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxOpenFGAStoreName is the maximum length of an OpenFGA store's name, in bytes.
const maxOpenFGAStoreName = 256

// An OpenFGAStoreInfo describes an OpenFGA store. An OpenFGA store is a tenant that has immutable models
// instead of a single schema, and that records when its tuples changed. The JSON form of this struct is
// stored in store.StoreRecord.
type OpenFGAStoreInfo struct {
	// ID is the tenant's name. It is a ULID, unless the OpenFGA store was restored under another name.
	ID      string    `json:"-"`
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
}

// OpenFGAStores creates, finds and deletes OpenFGA stores. The OpenFGA API has no request IDs, so clients
// cannot retry safely. Create, Delete and the writes of an OpenFGAStore therefore retry on the server, as
// Tenant.Retrying describes.
type OpenFGAStores struct{ service *Service }

// OpenFGAStores returns the API for managing OpenFGA stores.
func (s *Service) OpenFGAStores() OpenFGAStores { return OpenFGAStores{s} }

// An OpenFGAStore is one request's handle to the models and tuples of an OpenFGA store. Its methods treat any
// other kind of tenant as nonexistent. To run queries, call the Service with a ModelSelector.
type OpenFGAStore struct{ tenant Tenant }

// Open is like Service.Tenant, but opens an OpenFGA store. An empty id is an error; it does not select the
// default tenant.
func (s OpenFGAStores) Open(ctx context.Context, id string) (OpenFGAStore, error) {
	if id == "" {
		return OpenFGAStore{}, missingTenant()
	}
	tn, err := s.service.Tenant(ctx, id)
	if err != nil {
		return OpenFGAStore{}, err
	}
	return OpenFGAStore{tn.Retrying()}, nil
}

// log returns the server's own log, through which any OpenFGA store can be created or deleted.
func (s OpenFGAStores) log() *openLog {
	return &openLog{service: s.service, Source: s.service.own.Source, retries: true}
}

// ValidULID reports whether s is a ULID in canonical form, as required for the ID of an OpenFGA store or
// model.
func ValidULID(s string) bool {
	id, err := ulid.ParseStrict(s)
	return err == nil && id.String() == s
}

// DeriveOpenFGAStoreID returns an OpenFGA store ID that is a deterministic function of seed.
func DeriveOpenFGAStoreID(seed string) string {
	sum := sha256.Sum256([]byte(seed))
	return ulid.ULID(sum[:len(ulid.ULID{})]).String()
}

// OpenFGAStoreAt describes v's tenant as an OpenFGA store. ok is false if the tenant is not one.
func OpenFGAStoreAt(v store.View) (st OpenFGAStoreInfo, ok bool) {
	record, _, _ := v.Record(store.StoreRecord)
	return parseOpenFGAStore(v.Tenant(), record)
}

// parseOpenFGAStore decodes the store.StoreRecord of a tenant. ok is false if the record is missing.
func parseOpenFGAStore(tenant string, record []byte) (st OpenFGAStoreInfo, ok bool) {
	st.ID = tenant
	ok = record != nil && json.Unmarshal(record, &st) == nil
	return st, ok
}

func isOpenFGAStore(v store.View) bool {
	_, _, ok := v.Record(store.StoreRecord)
	return ok
}

// record validates st and returns the update that stores it.
func (st OpenFGAStoreInfo) record() (store.RecordUpdate, error) {
	if st.Name == "" || len(st.Name) > maxOpenFGAStoreName || !utf8.ValidString(st.Name) || strings.ContainsFunc(st.Name, unicode.IsControl) {
		return store.RecordUpdate{}, &Error{
			Reason:  apierr.InvalidField,
			Field:   "name",
			Value:   st.Name,
			Message: "invalid store name",
			Fix:     fmt.Sprintf("use 1 to %d bytes of UTF-8, without control characters", maxOpenFGAStoreName),
		}
	}

	// Other years are not valid protobuf timestamps, so one such store would make every list of stores fail.
	if year := st.Created.UTC().Year(); year < 1 || year > 9999 {
		return store.RecordUpdate{}, &Error{
			Reason:  apierr.InvalidField,
			Field:   "create_time",
			Message: "invalid creation time of a store",
			Fix:     "use a time in the years 1 to 9999",
		}
	}

	value, err := json.Marshal(st)
	if err != nil {
		return store.RecordUpdate{}, internal(err)
	}
	return store.RecordUpdate{Key: store.StoreRecord, Value: value}, nil
}

// Create creates an OpenFGA store with a new ID. Names need not be unique.
func (s OpenFGAStores) Create(ctx context.Context, by Caller, name string) (OpenFGAStoreInfo, error) {
	if r := PrivilegesOf(ctx); r != nil && r.Tenants != nil {
		return OpenFGAStoreInfo{}, &Error{
			Reason:  apierr.TenantOutOfScope,
			Message: "a caller that is limited to some tenants may not create a store",
			Fix:     `use a key without "tenants="`,
		}
	}

	now := time.Unix(0, s.service.now()).UTC()
	id, err := ulid.New(ulid.Timestamp(now), ulid.DefaultEntropy())
	if err != nil {
		return OpenFGAStoreInfo{}, internal(err)
	}
	st := OpenFGAStoreInfo{ID: id.String(), Name: name, Created: now}
	// The ID is unique. If a retry finds that the tenant already exists, an earlier attempt must have created
	// it.
	if err := s.log().ensureOpenFGAStore(ctx, by, st); err != nil {
		return OpenFGAStoreInfo{}, err
	}
	return st, nil
}

// CheckOpenFGAStoreID returns an *Error if id is not valid for a new OpenFGA store.
func CheckOpenFGAStoreID(id string) error {
	if ValidULID(id) {
		return nil
	}
	return &Error{
		Reason:  apierr.InvalidField,
		Field:   "tenant",
		Value:   id,
		Message: fmt.Sprintf("%q is not the ID of a store", truncate(id)),
		Fix:     "use a ULID: 26 digits and capital letters except I, L, O and U, the first of them from 0 to 7",
	}
}

// CreateWithID is like Service.CreateTenant, but creates an OpenFGA store. id must be a ULID.
func (s OpenFGAStores) CreateWithID(ctx context.Context, by Caller, id, name string) (token string, err error) {
	if err := CheckOpenFGAStoreID(id); err != nil {
		return "", err
	}
	record, err := OpenFGAStoreInfo{Name: name, Created: time.Unix(0, s.service.now()).UTC()}.record()
	if e, ok := errors.AsType[*Error](err); ok && e.Field == "name" {
		e.Field = "openfga_store_name"
	}
	if err != nil {
		return "", err
	}
	return s.service.createTenant(ctx, by, id, []store.RecordUpdate{record})
}

// ensureOpenFGAStore creates an OpenFGA store, unless a tenant with its ID exists.
func (l *openLog) ensureOpenFGAStore(ctx context.Context, by Caller, st OpenFGAStoreInfo) error {
	record, err := st.record()
	if err != nil {
		return err
	}
	c := store.Command{
		Kind:    store.KindCreateTenant,
		Tenant:  st.ID,
		Actor:   by.Name,
		Address: by.Address,
		Reason:  by.Reason,
		Records: []store.RecordUpdate{record},
	}
	return l.proposeIdempotent(ctx, c, store.CodeTenantExists)
}

// Load creates an OpenFGA store with the given ID if there is none. It then writes the first model together
// with the tuples, in one revision. If there already is a model, Load writes nothing and returns false.
func (s OpenFGAStores) Load(ctx context.Context, by Caller, id, name string, m Model, tuples []tuple.Tuple) (loaded bool, err error) {
	tn, err := s.service.openNew(ctx, id)
	if err != nil {
		return false, err
	}

	size, err := s.service.compiler.checkModel(ctx, m)
	if err != nil {
		return false, err
	}
	updates, err := s.service.compiler.checkFirstTuples(ctx, m.Schema, Constraints{}, tuples)
	if err != nil {
		return false, err
	}

	_, err = tn.openFGAStoreView(ctx, Latest)
	if isAbsent(err) {
		err = tn.log.ensureOpenFGAStore(ctx, by, OpenFGAStoreInfo{ID: id, Name: name, Created: time.Unix(0, s.service.now()).UTC()})
	}
	if err != nil && !hasReason(err, apierr.TenantAlreadyExists) {
		return false, err
	}

	st := &OpenFGAStore{tn}
	err = st.changeModels(ctx, by, func(c *modelChange) (err error) {
		loaded = c.newest == ""
		if !loaded {
			return nil
		}
		m.ID, err = nextModelID(ulid.Timestamp(time.Unix(0, s.service.now())), "")
		if err != nil {
			return err
		}
		c.updates = updates
		return st.addModel(ctx, c, m, size)
	})
	return loaded && err == nil, err
}

// Describe returns the name and the creation time of the OpenFGA store, read at the service's default
// consistency mode.
func (s *OpenFGAStore) Describe(ctx context.Context) (OpenFGAStoreInfo, error) {
	tn := &s.tenant
	v, err := tn.openFGAStoreView(ctx, tn.service.DefaultMode())
	if err != nil {
		return OpenFGAStoreInfo{}, err
	}
	st, _ := OpenFGAStoreAt(v)
	return st, nil
}

// Delete deletes an OpenFGA store with all its data. It treats any other kind of tenant as nonexistent. Like
// Service.DeleteTenant, it does not load the tenant into memory.
func (s OpenFGAStores) Delete(ctx context.Context, by Caller, id string) error {
	if id == "" {
		return missingTenant()
	}
	name, err := resolveName(ctx, id)
	if err != nil {
		return err
	}

	found, end, err := s.service.beginDeletion(ctx, []string{name.stored})
	if err != nil {
		return err
	}
	defer end()
	if found[name.stored].StoreRecord == nil {
		return s.service.own.unknownTenant(name)
	}

	return s.log().proposeIdempotent(ctx, store.Command{
		Kind:        store.KindDeleteTenant,
		Tenant:      name.stored,
		Incarnation: found[name.stored].Incarnation,
		Actor:       by.Name,
		Address:     by.Address,
		Reason:      by.Reason,
	}, store.CodeTenantUnknown, store.CodeTenantIncarnation)
}

// List returns a page of up to limit OpenFGA stores, ordered by ID. It includes only the ones that the caller
// may use. A nonempty name selects the OpenFGA stores with that name.
//
// To get the following page, pass the returned cursor to another call. The cursor is empty after the last
// page.
func (s OpenFGAStores) List(ctx context.Context, name, from string, limit int) (stores []OpenFGAStoreInfo, next string, err error) {
	if err := s.service.own.catchUpOrFallBack(ctx); err != nil {
		return nil, "", err
	}
	after, err := s.service.own.keyOfCursor(from, "stores", name)
	if err != nil {
		return nil, "", err
	}

	for t, err := range s.service.visibleTenants(ctx, after, limit+1) {
		if err != nil {
			return nil, "", err
		}
		st, isStore := parseOpenFGAStore(t.Name, t.StoreRecord)
		switch {
		case !isStore || !ValidULID(t.Name) || (name != "" && st.Name != name):
			// The request does not select this tenant.
		case len(stores) == limit:
			return stores, s.service.own.cursorOfKey(stores[limit-1].ID, "stores", name), nil
		default:
			stores = append(stores, st)
		}
	}
	return stores, "", nil
}

// openFGAStoreView returns a view of the tenant, which must be an OpenFGA store. The mode must be one that
// needs no token. If this node does not know the OpenFGA store, it catches up and looks again. A new OpenFGA
// store is therefore usable on all nodes immediately.
func (tn *Tenant) openFGAStoreView(ctx context.Context, mode ConsistencyMode) (store.View, error) {
	if tn.name.isImplied {
		// An empty ID must not select the default tenant.
		return store.View{}, missingTenant()
	}
	v, err := tn.view(ctx, Consistency{Mode: mode})
	if err == nil && !isOpenFGAStore(v) {
		err = unknownTenant(tn.name.shown)
	}
	if mode != Latest && isAbsent(err) {
		return tn.openFGAStoreView(ctx, Latest)
	}
	return v, err
}

// isAbsent reports whether err means that a tenant does not exist or is still being restored.
func isAbsent(err error) bool {
	return err != nil && (hasReason(err, apierr.TenantNotFound) || hasReason(err, apierr.TenantRestoring))
}

// cursorOfKey returns a signed cursor that holds only a key, and is not bound to a revision. The cursor is
// valid only for a request with the same kind and request arguments.
func (l *openLog) cursorOfKey(key, kind string, request ...string) string {
	d := newDigest(kind)
	d.add(request...)
	c := cursor.Cursor{Query: d.sum(), Position: []byte(key)}
	return c.Text(cursor.NewMAC(l.Store().Secret()))
}

// keyOfCursor is the inverse of cursorOfKey. It returns "" for an empty cursor.
func (l *openLog) keyOfCursor(from, kind string, request ...string) (string, error) {
	if from == "" {
		return "", nil
	}
	c, ok := cursor.Parse(from, l.Store().Secret())
	if !ok && l.isReplicaOrEdge() {
		return "", foreignCursor()
	}
	if !ok || from != l.cursorOfKey(string(c.Position), kind, request...) {
		return "", cursorError(apierr.InvalidCursor, from, "this is not a cursor of this request",
			"send the cursor exactly as you received it, with the same request")
	}
	return string(c.Position), nil
}
