// Package recordkind lists all kinds of records that pemba stores. A record's key determines its kind.
// This package is not part of the supported API and may change in any version.
//
// The list guards against renaming a kind by accident, after which the code would no longer find the records
// that are already stored. Packages that write records call Check in their tests, which fails if a kind is
// missing from the list. The tests of package compatibility fail if the list does not match the records in an
// old archive, or if their fixtures lack a kind.
package recordkind

import (
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/store"
)

// A Scope says which tenants hold the records of a kind. It is either the name of a reserved tenant, or
// Tenants for all ordinary tenants.
type Scope string

// These are all scopes.
const (
	// Tenants is the scope of all tenants that are not reserved, including tenants that are being restored.
	Tenants Scope = ""
	IAM     Scope = "_iam"
	Limits  Scope = "_limits"
	System  Scope = store.SystemTenant
)

// A Kind is a kind of record.
type Kind struct {
	Scope Scope
	// Key is the key of the kind's only record. If Key ends with a slash, the kind has many records instead,
	// and Key is their common prefix.
	Key string
	// Content says what a record of this kind holds.
	Content string
}

// All lists the kinds that the current code writes.
var All = []Kind{
	{Tenants, "schema", "the schema in force"},
	{Tenants, "schema-history/", "an earlier or the current schema, with its author"},
	{Tenants, "constraints", "the constraints of the schema in force"},
	{Tenants, "single", "the single and acyclic relations, in the form that Apply searches"},
	{Tenants, "metadata", "the metadata of the last write that had any"},
	{Tenants, "import/", "the progress of an unfinished import"},
	{Tenants, "restore", "the source from which the tenant was restored"},
	{Tenants, "migration", "the run that may continue a migration, until another client writes"},
	{Tenants, "predecessors", "the histories whose consistency tokens a restored tenant accepts"},
	{Tenants, "sync-table", "the syncs, with their sources"},
	{Tenants, "syncs", "the sync that manages each shape of tuples"},
	{Tenants, "sync/", "the registration and the sequence number of a sync"},
	{Tenants, "sync-report/", "the last report of a sync"},
	{Tenants, "openfga/store", "the name of an OpenFGA store"},
	{Tenants, "openfga/models", "the ID of the newest model"},
	{Tenants, "openfga/model/", "the digests of a model's schema and original"},
	{Tenants, "openfga/content/", "the text that has a digest"},
	{Tenants, "openfga/assertions/", "the assertions of a model"},
	{Tenants, "openfga/shapes/", "shapes of copied tuples that no model allows"},

	{Limits, "max-size/", "the size limit of a tenant"},

	{System, "member/", "a member of the cluster"},
	{System, "removed/", "the disk of a removed member"},
	{System, "level", "the feature level"},
	{System, "held", "the request to keep the feature level"},
	{System, "mark", "the start of a round of hashes"},
	{System, "diverged", "the signal that makes replicas load their data again"},
	{System, "backup", "the state of scheduled backups"},
	{System, "predecessors", "the histories whose consistency tokens a restored or recovered cluster accepts"},
	{System, "term/", "the last revision of an ended term of a log in PostgreSQL"},

	{IAM, "schema", "the version of the generated schema"},
	{IAM, "founded", "the IDs of the first organization and its owner"},
	{IAM, "catalogue", "the catalog of roles"},
	{IAM, "master", "the fingerprint of the master key"},
	{IAM, "signing", "the keys that sign IAM tokens"},
	{IAM, "data-key", "the key that encrypts the secrets of access keys"},
	{IAM, "restored", "the ID that the cluster got from its last restore"},
	{IAM, "janitor", "the progress of the maintenance"},
	{IAM, "organization/", "an organization"},
	{IAM, "cloud/", "a cloud"},
	{IAM, "folder/", "a folder"},
	{IAM, "name/", "the ID that belongs to a name"},
	{IAM, "account/", "a service account"},
	{IAM, "user/", "a user, with the revocations of all their logins"},
	{IAM, "off/", "the suspension or expiry of an account or user"},
	{IAM, "group/", "a group"},
	{IAM, "role/", "a custom role"},
	{IAM, "key/", "an authorized key"},
	{IAM, "api-key/", "an API key"},
	{IAM, "access-key/", "a static access key"},
	{IAM, "last-use/", "the time when a credential was last used"},
	{IAM, "revoked/", "the revocation of an IAM token"},
	{IAM, "login/", "a login"},
	{IAM, "id-tokens/", "the ID tokens with which a person has signed in"},
	{IAM, "user-accounts/provider", "the identity provider of user accounts"},
	{IAM, "federation/", "a federation of users"},
	{IAM, "group-mapping/", "the group mapping of a federation"},
	{IAM, "workload-federation/", "a federation of workloads"},
	{IAM, "federated-credential/", "the link between a workload and a service account"},
	{IAM, "registrars", "the accounts that may register the resources of services"},
	{IAM, "operation/", "an operation"},
	{IAM, "idempotency/", "the operation that belongs to an idempotency key"},
	{IAM, "deletion/", "an unfinished deletion"},
	{IAM, "stragglers/", "a pending second search for references to something deleted"},
	{IAM, "precedence/", "the claim of a removal that other changes should wait for a moment"},
	{IAM, "quota-limit/", "the limit of a quota"},
	{IAM, "quota-usage/", "the usage of a quota"},
	{IAM, "clouds/", "the number of an organization's clouds"},
	{IAM, "organization-count", "the number of organizations"},
	{IAM, "custom-roles/", "the totals of an organization's custom roles"},
	{IAM, "custom-role-edits", "a counter that lets changes notice a widened role"},
	{IAM, "registrations/", "a counter that lets changes notice a registered resource"},
	{IAM, "bindings/", "a marker that lets changes notice changed bindings"},
	{IAM, "temporary/", "a marker that lets changes notice changed temporary bindings"},
	{IAM, "account-below/", "a marker that lets moves notice a descendant's new account"},
	{IAM, "departures/", "a marker that lets changes notice that a user has left"},
}

// ScopeOf returns the scope of a tenant's records.
func ScopeOf(tenant string) Scope {
	if tenantname.Name(tenant).BelongsToServer() {
		return Scope(tenant)
	}
	return Tenants
}

// Has reports whether the record with the given scope and key is of kind k.
func (k Kind) Has(scope Scope, key string) bool {
	return scope == k.Scope && (key == k.Key || (strings.HasSuffix(k.Key, "/") && strings.HasPrefix(key, k.Key)))
}

// Check fails the test if s contains a record whose kind is not listed in All. It ignores reserved tenants
// that exist only in tests.
func Check(t testing.TB, s *store.Store) {
	t.Helper()
	for _, tenant := range s.Tenants() {
		scope := ScopeOf(tenant.Name)
		v, err := s.View(tenant.Name, 0)
		if err != nil || !slices.ContainsFunc(All, func(k Kind) bool { return k.Scope == scope }) {
			// Skip tenants that were just deleted, and reserved tenants that exist only in tests.
			continue
		}
		for key := range v.Records("") {
			if !slices.ContainsFunc(All, func(k Kind) bool { return k.Has(scope, key) }) {
				t.Errorf("tenant %s: got the record %q, want only kinds that recordkind.All lists", tenant.Name, key)
			}
		}
	}
}
