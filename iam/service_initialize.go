package iam

import (
	"cmp"
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// InitializeRequest holds the names for a new organization and for its first cloud, folder and
// service account. An empty name is replaced by "default".
type InitializeRequest struct {
	OrganizationName string
	CloudName        string
	FolderName       string
	AccountName      string
	// PublicPEM is the RSA public key with which the service account will authenticate.
	PublicPEM string
	// Minimal limits the role catalog to the services that the IAM itself needs. CreateOrganization ignores
	// it.
	Minimal bool
}

// Initialized describes what Initialize or CreateOrganization has created.
type Initialized struct {
	OrganizationID string `json:"organizationId"`
	CloudID        string `json:"cloudId"`
	FolderID       string `json:"folderId"`
	AccountID      string `json:"accountId"`
	KeyID          string `json:"keyId"`
	// Token is a consistency token of a view that includes the new resources.
	Token string `json:"-"`
}

// initializedKey is the key of the record that stores the result of Initialize.
const initializedKey = "founded"

// Initialize sets up the IAM. It creates the tenant, the built-in role catalog and a signing key, which it
// encrypts with this node's master key. It then creates the first organization, cloud and folder, and a
// service account that owns them and has an authorized key.
//
// It is safe to retry the call after a crash or an unknown outcome. Once everything exists, the call fails
// with IAM_ALREADY_INITIALIZED. If the request has the same public key as the first request, the error's
// metadata contains the IDs of the created resources.
//
// Initialize checks no permissions. The API server must decide who may call it.
func (s *Service) Initialize(ctx context.Context, caller authz.Caller, r InitializeRequest) (*Initialized, error) {
	bits, err := r.check()
	if err != nil {
		return nil, err
	}
	if err := s.tenant.Create(ctx, caller); err != nil {
		return nil, err
	}
	for range maxAttempts {
		v, err := s.tenant.View(ctx, authz.Consistency{Mode: authz.Latest})
		if err != nil {
			return nil, err
		}
		if !v.HasSchema() {
			if err := s.initializeSchema(ctx, caller, &v, &r); err != nil && !isConflict(err) {
				return nil, err
			}
			continue
		}
		created, err := s.initializeOrganization(ctx, caller, &v, &r, bits)
		if !isConflict(err) {
			return created, err
		}
	}
	return nil, &Error{Reason: apierr.WriteConflict, Message: "the IAM is being initialized by another caller", Fix: "try again later"}
}

// check validates the request and fills in default names. It returns the size of the key in bits.
func (r *InitializeRequest) check() (bits int, err error) {
	public, err := credential.ParsePublicKey(r.PublicPEM)
	if err != nil {
		return 0, invalid("public_key", "", err.Error(), "send a public RSA key")
	}
	for _, name := range []*string{&r.OrganizationName, &r.CloudName, &r.FolderName, &r.AccountName} {
		*name = cmp.Or(*name, "default")
		if err := checkName(*name); err != nil {
			return 0, err
		}
	}
	return public.N.BitLen(), nil
}

// initializeSchema writes the catalog and the secrets.
func (s *Service) initializeSchema(ctx context.Context, caller authz.Caller, v *authz.ReservedView, r *InitializeRequest) error {
	c := s.systemChange(ctx, v)
	key := newSealedKey(s.config.Master, v.Time)
	record := shippedRecord()
	if r.Minimal {
		record = zip(catalog.Minimal.Source())
	}
	c.putBytes(catalogKey, record)
	c.putBytes(masterKey, []byte(s.config.Master.Fingerprint()))
	c.put(signingKey, keyringRecord{Current: key.ID, Keys: []sealedKey{key}})
	c.put(maintenanceKey, maintenanceRecord{Hour: lastExpiredHour(v.Time)})
	c.write.WriteSchema = true
	c.setEvent(&Event{Kind: createSigningKeyEvent})
	_, err := c.commit(caller)
	return err
}

// initializeOrganization creates the first organization. It fails if that has already been done.
func (s *Service) initializeOrganization(
	ctx context.Context, caller authz.Caller, v *authz.ReservedView, r *InitializeRequest, bits int,
) (*Initialized, error) {
	if err := s.CheckMaster(ctx); err != nil {
		return nil, err
	}
	c := s.systemChange(ctx, v)
	var existing Initialized
	found, err := c.load(initializedKey, &existing)
	if err != nil {
		return nil, err
	}
	if found {
		return nil, alreadyInitialized(v, &existing, r.PublicPEM)
	}
	created, err := c.addOrganization(r, bits)
	if err != nil {
		return nil, err
	}
	c.put(initializedKey, created)
	c.setEvent(&Event{Kind: initializeEvent, Path: []Resource{{OrganizationKind, created.OrganizationID}}, Name: r.OrganizationName})
	created.Token, err = c.commit(caller)
	return created, err
}

// addOrganization writes an organization with a cloud, a folder, and a service account that owns them. The
// public key in the request becomes the account's authorized key. The bits argument is the size of that key.
func (c *change) addOrganization(r *InitializeRequest, bits int) (*Initialized, error) {
	const description = "created with the organization"
	now := c.view.Time
	ids := &Initialized{
		OrganizationID: credential.NewID(organizationIDPrefix),
		CloudID:        credential.NewID(containerIDPrefix),
		FolderID:       credential.NewID(containerIDPrefix),
		AccountID:      credential.NewID(iamIDPrefix),
		KeyID:          credential.NewID(keyPrefix),
	}

	o := &Organization{ID: ids.OrganizationID, CreatedAt: now, About: About{Name: r.OrganizationName}}
	cloud := &Cloud{ID: ids.CloudID, OrganizationID: o.ID, CreatedAt: now, About: About{Name: r.CloudName}}
	folder := &Folder{ID: ids.FolderID, CloudID: cloud.ID, CreatedAt: now, About: About{Name: r.FolderName}}
	a := &Account{ID: ids.AccountID, FolderID: folder.ID, CloudID: cloud.ID, CreatedAt: now, About: About{Name: r.AccountName, Description: description}}
	k := &Key{ID: ids.KeyID, AccountID: a.ID, CreatedAt: now, Description: description, Bits: bits, PublicPEM: r.PublicPEM}

	c.countOrganizations(1)
	c.put(organizationKey(o.ID), o)
	c.put(cloudKey(cloud.ID), cloud)
	c.put(folderKey(folder.ID), folder)
	c.putAccount(a)
	c.put(keyKey(k.ID), k)

	c.add(cloud.resource().parentTuple(o.resource()))
	c.add(folder.resource().parentTuple(cloud.resource()))
	c.add(a.resource().parentTuple(folder.resource()))
	c.add(k.resource().parentTuple(a.resource()))
	c.add(roleTuple(OrganizationOwner, o.resource(), a.subject()))
	c.add(roleTuple(CloudOwner, cloud.resource(), a.subject()))

	err := cmp.Or(
		c.claimName(allOrganizations, OrganizationKind, o.Name, o.ID),
		c.claimName(o.resource(), CloudKind, cloud.Name, cloud.ID),
		c.claimName(cloud.resource(), FolderKind, folder.Name, folder.ID),
		c.claimName(cloud.resource(), ServiceAccountKind, a.Name, a.ID),
	)
	if err != nil {
		return nil, err
	}
	return ids, nil
}

// alreadyInitialized returns the error for a second call to Initialize. The error includes the IDs of the
// created resources only if the caller has sent the same public key as the first call.
func alreadyInitialized(v *authz.ReservedView, ids *Initialized, publicPEM string) error {
	e := newError(apierr.IAMAlreadyInitialized, "the IAM is already initialized", "use the key of an owner")
	var k Key
	if found, err := load(v, keyKey(ids.KeyID), &k); err == nil && found && k.PublicPEM == publicPEM {
		e.Fix = "it was initialized with this key: continue with it"
		e.Metadata = map[string]string{
			"organization_id":    ids.OrganizationID,
			"cloud_id":           ids.CloudID,
			"folder_id":          ids.FolderID,
			"service_account_id": ids.AccountID,
			"key_id":             ids.KeyID,
		}
	}
	return e
}
