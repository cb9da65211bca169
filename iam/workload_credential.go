package iam

import (
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// FederatedCredential lets one workload, such as a CI job, act as a service account. The workload
// authenticates with an ID token that a WorkloadFederation accepts.
type FederatedCredential struct {
	ID           string `json:"id"`
	AccountID    string `json:"accountId"`
	FederationID string `json:"federationId"`
	// Workload must equal the "sub" claim of the workload's ID tokens.
	Workload  string `json:"workload"`
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
}

const (
	// federatedCredentialPrefix begins the ID of every federated credential. It distinguishes them from other
	// credentials in a token's KeyID.
	federatedCredentialPrefix = "ajw"

	// maxFederatedCredentials limits the number of federated credentials per account and per federation. The
	// limit bounds the cost of updating a federation, which must check every linked account.
	maxFederatedCredentials = 200

	maxWorkload = 1000 // characters
)

func (c *FederatedCredential) resource() Resource { return Resource{FederatedCredentialKind, c.ID} }

// listEntry returns the tuple that adds the credential to its federation's list of credentials.
func (c *FederatedCredential) listEntry() tuple.Tuple {
	return tuple.Tuple{Object: credentialsOf(c.FederationID), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: federatedCredentialKey(c.ID)}}
}

// federatedCredentialID is the inverse of federatedCredentialKey.
func federatedCredentialID(key string) string {
	return strings.TrimPrefix(key, federatedCredentialKey(""))
}

// CreateFederatedCredential lets a federation's workload act as a service account in the same organization.
// The caller needs permissions on the federation and on the account, and must be allowed to act as the
// account.
func (s *Service) CreateFederatedCredential(ctx context.Context, call *Call, accountID, federationID, workload string) (*Operation, error) {
	if workload == "" || !isText(workload, maxWorkload*utf8.UTFMax) || utf8.RuneCountInString(workload) > maxWorkload {
		return nil, invalid("external_subject_id", workload, "invalid subject", "use the claim \"sub\" of the workload's ID tokens: 1 to 1,000 printable characters")
	}

	return s.change(ctx, call, "CreateFederatedCredential", "Create federated credential", func(c *change) error {
		a, err := c.account(accountID, "iam.federatedCredentials.create")
		if err != nil {
			return err
		}
		if err := c.authorizeActAs(a.subject()); err != nil {
			return err
		}

		f, err := c.workloadFederation(federationID, "iam.workloadIdentityFederations.use")
		if err != nil {
			return err
		}
		if err := c.requireSameOrganization(a, f); err != nil {
			return err
		}

		federated := &FederatedCredential{
			ID:           credential.NewID(federatedCredentialPrefix),
			AccountID:    a.ID,
			FederationID: f.ID,
			Workload:     workload,
			CreatedAt:    c.view.Time,
		}
		if err := c.checkCredentialLimits(federated); err != nil {
			return err
		}

		c.put(federatedCredentialKey(federated.ID), federated)
		c.place(federated.resource(), a.resource())
		c.add(federated.listEntry())
		c.op.FederatedCredential = federated
		return nil
	})
}

// requireSameOrganization returns an error unless the account and the federation are in the same
// organization and both their folders are active.
func (c *change) requireSameOrganization(a *Account, f *WorkloadFederation) error {
	var organizations [2]string
	for i, id := range []string{a.FolderID, f.FolderID} {
		path, err := c.requireActive(Resource{FolderKind, id})
		if err != nil {
			return err
		}
		organizations[i] = path[len(path)-1].ID
	}
	if organizations[0] != organizations[1] {
		return detailedError(apierr.InvalidState, apierr.Case("organization_mismatch"),
			fmt.Sprintf("%s and %s belong to different organizations", a.resource(), f.resource()),
			"create a federation in the organization of the service account")
	}
	return nil
}

// checkCredentialLimits rejects a new credential that duplicates an existing one or would exceed
// maxFederatedCredentials. The commit fails if the federation's credentials change concurrently.
func (c *change) checkCredentialLimits(federated *FederatedCredential) error {
	list := credentialsOf(federated.FederationID)
	c.write.Require = append(c.write.Require, c.relationUnmodified(list, holdsRelation))
	federationCount := 0
	for range c.view.Tuples(entriesOf(list)) {
		federationCount++
	}
	accountCredentials, err := federatedCredentials(c.ctx, c.view, federated.AccountID)
	if err != nil {
		return err
	}
	for _, other := range accountCredentials {
		if other.FederationID == federated.FederationID && other.Workload == federated.Workload {
			message := fmt.Sprintf("the federated credential %s already links this subject to the service account", other.ID)
			return alreadyExists("external_subject_id", federated.Workload, message)
		}
	}
	if max(federationCount, len(accountCredentials)) >= maxFederatedCredentials {
		return limitExceeded(apierr.LimitName("federated_credentials"), maxFederatedCredentials,
			fmt.Sprintf("a service account and a workload identity federation can each have at most %d federated credentials", maxFederatedCredentials),
			"delete one, or use another account or another federation with the same issuer")
	}
	return nil
}

// federatedCredentials returns the federated credentials of an account, newest first.
func federatedCredentials(ctx context.Context, v *authz.ReservedView, accountID string) ([]*FederatedCredential, error) {
	ids, err := children(ctx, v, Resource{ServiceAccountKind, accountID}, FederatedCredentialKind)
	if err != nil {
		return nil, err
	}
	return loadAll[FederatedCredential](ctx, v, ids, federatedCredentialKey)
}

// FederatedCredential returns a federated credential.
func (s *Service) FederatedCredential(ctx context.Context, call *Call, id string) (*FederatedCredential, error) {
	var k FederatedCredential
	if err := s.get(ctx, call, "federated_credential_id", Resource{FederatedCredentialKind, id}, federatedCredentialKey(id), &k); err != nil {
		return nil, err
	}
	return &k, nil
}

// FederatedCredentials lists the federated credentials of an account, newest first.
func (s *Service) FederatedCredentials(ctx context.Context, call *Call, accountID string, p Page) ([]*FederatedCredential, string, error) {
	if err := checkID("service_account_id", accountID); err != nil {
		return nil, "", err
	}
	l, err := s.list(ctx, call, p, "federated credentials "+accountID)
	if err != nil {
		return nil, "", err
	}
	if err := l.requirePermission(ctx, "iam.federatedCredentials.list", Resource{ServiceAccountKind, accountID}); err != nil {
		return nil, "", err
	}
	all, err := federatedCredentials(ctx, l.view, accountID)
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// DeleteFederatedCredential deletes a federated credential. Tokens that were issued for it
// become invalid.
func (s *Service) DeleteFederatedCredential(ctx context.Context, call *Call, id string) (*Operation, error) {
	if err := checkID("federated_credential_id", id); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "DeleteFederatedCredential", "Delete federated credential", func(c *change) error {
		federated := FederatedCredential{ID: id}
		if found, err := c.load(federatedCredentialKey(id), &federated); err != nil || !found {
			return orNotFound(err, federated.resource())
		}
		if err := c.require("iam.federatedCredentials.delete", federated.resource()); err != nil {
			return err
		}
		if err := c.requireOwnerRolesOf(Subject{ServiceAccount, federated.AccountID}); err != nil {
			return err
		}
		c.op.Resource = federated.resource()
		c.op.Parent = Resource{ServiceAccountKind, federated.AccountID}
		// This also deletes the credential's record.
		return c.removeReferences(federated.resource(), Subject{})
	})
}

// federationOfCredential returns the workload federation of the federated credential with the given ID.
func federationOfCredential(v *authz.ReservedView, id string) (f WorkloadFederation, found bool, err error) {
	var k FederatedCredential
	found, err = load(v, federatedCredentialKey(id), &k)
	if err != nil || !found {
		return f, found, err
	}
	found, err = load(v, workloadFederationKey(k.FederationID), &f)
	return f, found, err
}

// requireFederatedCredential rejects a workload's token if its federated credential or its
// federation has been deleted. It also rejects the token if the federation is disabled now, or was
// disabled at any time since the token was issued.
func (p *Principal) requireFederatedCredential(v *authz.ReservedView, claims *credential.Claims) error {
	f, found, err := federationOfCredential(v, claims.KeyID)
	switch {
	case err != nil:
		return err
	case !found:
		return detailedError(apierr.IAMTokenRevoked, apierr.ResourceType("key"), "the federated credential that was used to create the token has been deleted",
			"link the workload to the service account again")
	case f.Disabled || claims.TimesDisabled < f.TimesDisabled:
		return detailedError(apierr.IAMTokenRevoked, apierr.ResourceType("federation"),
			"the workload identity federation has been disabled since the token was created",
			"get a new token once it is enabled")
	}
	for _, key := range []string{federatedCredentialKey(claims.KeyID), workloadFederationKey(f.ID)} {
		p.dependsOn = append(p.dependsOn, authz.Requirement{Kind: authz.RecordUnchanged, Record: key})
	}
	return nil
}

// removeFederatedCredential deletes a federated credential. It returns false if the command fills up before
// it is done. The bindings on the credential go first. The record is then removed in the same command as its
// entries in the account's and the federation's lists.
func (cs *cascade) removeFederatedCredential(id string) bool {
	federated := FederatedCredential{ID: id}
	resource := tuple.Filter{Type: resourceType, ID: federated.resource().String()}
	if !cs.removeTuples(resource, parentRelation) || cs.isFull() {
		return false
	}
	lists := tuple.Filter{Type: expiryType, SubjectType: recordType, SubjectID: federatedCredentialKey(id), SubjectRelation: tuple.NonUserset}
	for _, f := range []tuple.Filter{resource, lists} {
		for t := range cs.c.view.Tuples(f) {
			if cs.removed[t.Key()] {
				continue
			}
			cs.removed[t.Key()] = true
			cs.c.remove(t)
			if t.Object.Type == expiryType {
				cs.c.drop(federatedCredentialKey(id))
			}
		}
	}
	return true
}
