package iam

import (
	"encoding/json"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// Keys of the tenant's records. Values are JSON unless noted otherwise.
const (
	organizationCountKey = "organization-count" // counter of all organizations
	catalogKey           = "catalogue"          // gzip-compressed source text
	masterKey            = "master"             // fingerprint of the master key that seals the secrets
	signingKey           = "signing"            // keyringRecord
	dataKeyKey           = "data-key"           // dataKeyRecord
	restoredKey          = "restored"           // ID of the cluster, if it was restored from a backup; see service_restore.go
)

func organizationKey(id string) string { return "organization/" + id }
func cloudKey(id string) string        { return "cloud/" + id }
func folderKey(id string) string       { return "folder/" + id }
func accountKey(id string) string      { return "account/" + id }
func disabledKey(id string) string     { return "off/" + id }
func keyKey(id string) string          { return "key/" + id }
func accessKeyKey(id string) string    { return "access-key/" + id }
func apiKeyKey(id string) string       { return "api-key/" + id }
func lastUseKey(id string) string      { return "last-use/" + id }
func groupKey(id string) string        { return "group/" + id }
func userKey(id string) string         { return "user/" + id }
func roleKey(id string) string         { return "role/" + id }
func federationKey(id string) string   { return "federation/" + id }
func operationKey(id string) string    { return "operation/" + id }
func revokedKey(token string) string   { return "revoked/" + token }

func workloadFederationKey(id string) string  { return "workload-federation/" + id }
func federatedCredentialKey(id string) string { return "federated-credential/" + id }

// nameKey returns the key of the record that maps a name to the ID of its resource. Names are
// unique per scope and kind.
func nameKey(scope Resource, kind, name string) string {
	return "name/" + scope.String() + "/" + kind + "/" + name
}

// load decodes a record into out and reports whether it exists.
func load(v *authz.ReservedView, key string, out any) (bool, error) {
	data, ok := v.Record(key)
	if !ok {
		return false, nil
	}
	if err := json.Unmarshal(data, out); err != nil {
		return false, internalError("read record "+key, err)
	}
	return true, nil
}

// encode returns the JSON encoding of a record.
func encode(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode %T: %v", v, err)) // records contain only types that can be encoded
	}
	return data
}

// entriesOf returns a filter for the entries of a list, such as an expiry bucket. A list is an object with
// one tuple for each record in it.
func entriesOf(list tuple.Object) tuple.Filter {
	return tuple.Filter{Type: list.Type, ID: list.ID, Relation: holdsRelation}
}
