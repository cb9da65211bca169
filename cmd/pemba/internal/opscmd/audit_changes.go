package opscmd

import (
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/store"
)

// bookkeeping marks changes to internal records, which are not shown to the user.
const bookkeeping = ""

// tenantChanges holds the descriptions that "pemba audit" prints when a tenant's stored record changes, by
// record key. A key that ends in a slash matches as a prefix, and the rest of the record key replaces "%s".
// The audit trail does not distinguish writes from deletions, so each description must suit either.
var tenantChanges = map[string]string{
	"schema":              "changed the schema",
	"constraints":         "changed the constraints",
	"import/":             "updated the progress of an import",
	"restore":             "began a restore or migration",
	"migration":           "claimed the tenant for a migration",
	"sync/":               "updated sync %s",
	"openfga/store":       "named the OpenFGA store",
	"openfga/model/":      "changed model %s",
	"openfga/assertions/": "changed the assertions of model %s",

	"schema-history/": bookkeeping, "single": bookkeeping, "metadata": bookkeeping, "predecessors": bookkeeping,
	"sync-table": bookkeeping, "syncs": bookkeeping, "sync-report/": bookkeeping,
	"openfga/models": bookkeeping, "openfga/content/": bookkeeping, "openfga/shapes/": bookkeeping,
}

// reservedChanges is like tenantChanges, but for the server's reserved tenants. It is keyed by tenant name.
var reservedChanges = map[string]map[string]string{
	"_limits": {"max-size/": "changed the size limit of tenant %s"},
	store.SystemTenant: {
		"member/":  "changed member %s",
		"removed/": "changed the list of removed members",
		"level":    "set the feature level",
		"held":     "changed the hold on the feature level",
		"mark":     "started a comparison of the nodes' data",
		"diverged": "told replicas to reload their data",
		"backup":   "updated the status of scheduled backups",

		"predecessors": bookkeeping, "term/": bookkeeping,
	},
	"_iam": {
		"founded":                "initialized the IAM",
		"catalogue":              "changed the role catalog",
		"master":                 "changed the master key",
		"signing":                "changed the token signing keys",
		"data-key":               "changed the encryption key for access keys",
		"organization/":          "changed organization %s",
		"cloud/":                 "changed cloud %s",
		"folder/":                "changed folder %s",
		"account/":               "changed service account %s",
		"user/":                  "changed user %s",
		"off/":                   "changed the suspension or expiry of %s",
		"group/":                 "changed group %s",
		"role/":                  "changed custom role %s",
		"key/":                   "changed authorized key %s",
		"api-key/":               "changed API key %s",
		"access-key/":            "changed access key %s",
		"revoked/":               "changed the revocation of token %s",
		"login/":                 "changed login %s",
		"user-accounts/provider": "changed the identity provider for user accounts",
		"federation/":            "changed federation %s",
		"group-mapping/":         "changed the group mapping of federation %s",
		"workload-federation/":   "changed workload federation %s",
		"federated-credential/":  "changed federated credential %s",
		"registrars":             "changed the registrars",
		"quota-limit/":           "changed quota %s",

		"schema": bookkeeping, "restored": bookkeeping, "janitor": bookkeeping, "name/": bookkeeping, "last-use/": bookkeeping,
		"id-tokens/": bookkeeping, "operation/": bookkeeping, "idempotency/": bookkeeping, "deletion/": bookkeeping, "stragglers/": bookkeeping,
		"precedence/": bookkeeping, "quota-usage/": bookkeeping, "clouds/": bookkeeping, "organization-count": bookkeeping,
		"custom-roles/": bookkeeping, "custom-role-edits": bookkeeping, "registrations/": bookkeeping, "bindings/": bookkeeping,
		"temporary/": bookkeeping, "account-below/": bookkeeping, "departures/": bookkeeping,
	},
}

// describeChanges returns a description, such as "changed the schema", for each non-tuple change in r. The
// descriptions are not escaped.
func describeChanges(r *audit.Record) (lines []string) {
	seen := map[string]bool{bookkeeping: true}
	for _, key := range r.Records {
		// Skip the record sync/NAME if there is also a more specific sync/NAME/ACTION record for an
		// operator's action.
		if strings.HasPrefix(key, "sync/") && slices.ContainsFunc(r.Records, func(other string) bool { return strings.HasPrefix(other, key+"/") }) {
			continue
		}
		if line := describeChange(r.Tenant, key); !seen[line] {
			seen[line] = true
			lines = append(lines, line)
		}
	}
	if r.Kind == audit.Write && len(r.Records) > 0 && len(lines)+len(r.Written)+len(r.Deleted)+len(r.Metadata) == 0 {
		return []string{"internal bookkeeping"}
	}
	return lines
}

// unknownChange describes a change to an unrecognized record, such as one written by a newer server.
const unknownChange = "changed other data; see --json"

// describeChange returns the description for a change to one of a tenant's stored records.
func describeChange(tenant, key string) string {
	table, isReserved := reservedChanges[tenant]
	if !isReserved {
		table = tenantChanges
	}
	for kind, description := range table {
		id, hasPrefix := strings.CutPrefix(key, kind)
		if !hasPrefix || (id != "" && !strings.HasSuffix(kind, "/")) {
			continue
		}
		if kind == "sync/" {
			id = strings.Replace(id, "/", ": ", 1)
		}
		return strings.Replace(description, "%s", id, 1)
	}
	return unknownChange
}
