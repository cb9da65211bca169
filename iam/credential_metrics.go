package iam

import (
	"errors"
	"strings"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// credentialType is the credential label in the metrics. A request with an IAM token is attributed to the
// credential that was exchanged for the token, if that is known.
type credentialType string

const (
	tokenCredential         credentialType = "iam_token"
	authorizedKeyCredential credentialType = "authorized_key"
	apiKeyCredential        credentialType = "api_key"
	accessKeyCredential     credentialType = "access_key"
	ephemeralKeyCredential  credentialType = "ephemeral_key"
	federatedCredential     credentialType = "federated_credential"
	refreshTokenCredential  credentialType = "refresh_token"
	idTokenCredential       credentialType = "id_token" // a person's ID token, not a workload's
)

// typeOfKey returns the credential type for the key ID in a token's claims.
func typeOfKey(id string) credentialType {
	switch {
	case strings.HasPrefix(id, keyPrefix):
		return authorizedKeyCredential
	case strings.HasPrefix(id, federatedCredentialPrefix):
		return federatedCredential
	case strings.HasPrefix(id, loginPrefix):
		return refreshTokenCredential
	}
	return tokenCredential
}

// CredentialEvent tells the metrics what a credential was used for.
type CredentialEvent uint8

// Values of CredentialEvent.
const (
	// Authenticated means that a request used the credential, or a token obtained with it.
	Authenticated CredentialEvent = iota
	// TokenCreated means that a request tried to exchange the credential for an IAM token.
	TokenCreated
)

// A CredentialUse describes one use of a credential, for the metrics.
type CredentialUse struct {
	Event      CredentialEvent
	Credential string
	// Code is the status code of the result, or 0 for success.
	Code apierr.Code

	// AccountID and KeyID identify the key of a service account. They are empty for unknown keys
	// and for credentials of people.
	AccountID, KeyID string
}

// reportUse reports a use of a credential to Config.OnCredentialUse. err is the outcome of the request. The
// account and key IDs are empty if unknown.
func (s *Service) reportUse(event CredentialEvent, typ credentialType, account, key string, err error) {
	if s.config.OnCredentialUse == nil {
		return
	}
	use := CredentialUse{Event: event, Credential: string(typ)}
	if account != "" && key != "" {
		use.AccountID, use.KeyID = account, key
	}
	if iamErr, ok := errors.AsType[*Error](err); ok {
		use.Code = iamErr.Code()
	} else if _, ok := errors.AsType[*IDTokenError](err); ok {
		use.Code = apierr.CodeUnauthenticated
	} else if err != nil {
		use.Code = apierr.CodeInternal
	}
	s.config.OnCredentialUse(use)
}

// reportClaims reports an authentication with an IAM token. If the token is invalid, claims is nil.
func (s *Service) reportClaims(claims *credential.Claims, err error) {
	if claims == nil {
		s.reportUse(Authenticated, tokenCredential, "", "", err)
		return
	}
	s.reportUse(Authenticated, typeOfKey(claims.KeyID), accountOfKey(claims), claims.KeyID, err)
}

// accountOfKey returns the ID of the service account whose key was used to create a token. It returns "" if
// the token originates from a user's login.
func accountOfKey(claims *credential.Claims) string {
	who := Subject{SubjectType(claims.SubjectType), claims.SubjectID}
	if claims.ImpersonatorID != "" {
		who = Subject{SubjectType(claims.ImpersonatorType), claims.ImpersonatorID}
	}
	if who.Type != ServiceAccount {
		return ""
	}
	return who.ID
}
