package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc"
)

// workloadToken exchanges a workload's ID token for an IAM token of a linked service account. No other
// authentication is needed. The returned expiry is in Unix seconds. If the ID token is rejected, the error is
// an *oidc.Error.
func (s *Service) workloadToken(ctx context.Context, call *Call, accountID, idToken string) (token string, expiresAt int64, err error) {
	var linked FederatedCredential
	// If no credential is found, the use is reported with empty IDs.
	defer func() { s.reportUse(TokenCreated, federatedCredential, linked.AccountID, linked.ID, err) }()
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return "", 0, err
	}
	call.Seen = v.Token
	found, err := s.workloadCredential(ctx, v, accountID, idToken)
	if err != nil {
		return "", 0, err
	}
	linked = *found
	claims := credential.Claims{SubjectType: string(ServiceAccount), SubjectID: accountID, KeyID: linked.ID}
	return s.mint(v, claims, 0)
}

// workloadCredential returns the federated credential that links an ID token's subject to a service account.
// It tries each of the account's federations in turn, because several may have the same issuer.
func (s *Service) workloadCredential(ctx context.Context, v *authz.ReservedView, accountID, idToken string) (*FederatedCredential, error) {
	all, err := federatedCredentials(ctx, v, accountID)
	if err != nil {
		return nil, err
	}

	issuer := oidc.UnverifiedIssuer(idToken)
	var rejected error = &oidc.Error{Err: fmt.Errorf("no federation with the issuer %q is linked to the service account %s", issuer, accountID)}
	tried := map[string]bool{}
	for _, k := range all {
		if tried[k.FederationID] {
			continue
		}
		tried[k.FederationID] = true

		var f WorkloadFederation
		found, err := load(v, workloadFederationKey(k.FederationID), &f)
		if err != nil {
			return nil, err
		}
		if !found || f.Issuer != issuer {
			continue
		}

		workload, err := s.workloadOf(ctx, v, &f, idToken)
		if err == nil {
			i := slices.IndexFunc(all, func(federated *FederatedCredential) bool {
				return federated.FederationID == f.ID && federated.Workload == workload
			})
			if i >= 0 {
				return all[i], nil
			}
			err = &oidc.Error{IsSigned: true, Err: fmt.Errorf("its subject %q is not linked to the service account %s", workload, accountID)}
		}

		// Prefer an error from a federation that accepted the token's signature, because such an error is
		// more specific.
		var earlier *oidc.Error
		if !errors.As(rejected, &earlier) || !earlier.IsSigned {
			rejected = err
		}
	}
	return nil, rejected
}

// workloadOf verifies an ID token against a federation and returns the token's subject.
func (s *Service) workloadOf(ctx context.Context, v *authz.ReservedView, f *WorkloadFederation, idToken string) (string, error) {
	// If the folder has been deleted, the organization is empty. The federation then uses the same share of
	// the issuer cache as the provider of user accounts.
	organization, _, err := organizationAbove(v, Resource{FolderKind, f.FolderID})
	if err != nil {
		return "", err
	}
	claims, err := s.issuersOf(organization.ID).VerifyWithKeys(ctx, f.Issuer, f.KeySetURL, f.Audiences, idToken)
	if err != nil {
		return "", err
	}
	if f.Disabled {
		return "", &oidc.Error{IsSigned: true, Err: fmt.Errorf("the workload identity federation %s is disabled", f.ID)}
	}
	return claims.Subject, nil
}
