package iam

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// credentialType is a type of credential, as distinguished in the metrics. A request with an
// IAM token is counted under the credential that the token was created with, if that is known.
type credentialType uint8

const (
	tokenCredential credentialType = iota
	authorizedKeyCredential
	apiKeyCredential
	accessKeyCredential
	ephemeralKeyCredential
	federatedCredential
	refreshTokenCredential
	idTokenCredential // a person's ID token, not a workload's
	credentialTypes   // the number of types
)

var credentialNames = [credentialTypes]string{
	"iam_token", "authorized_key", "api_key", "access_key", "ephemeral_key",
	"federated_credential", "refresh_token", "id_token",
}

// typeOfKey returns the type of the credential that a token was created with.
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

// CredentialEvent is a way of using a credential that the metrics count.
type CredentialEvent uint8

// Values of CredentialEvent.
const (
	// Authenticated is a request with the credential, or with a token created from it.
	Authenticated CredentialEvent = iota
	// TokenCreated is a request to exchange the credential for an IAM token.
	TokenCreated
	credentialEvents // the number of events
)

const (
	// resultCodes is the number of status codes, including 0 for success.
	resultCodes = apierr.MaxCode + 1
	// maxCountedKeys limits the number of keys that are counted individually.
	maxCountedKeys = 1000
	// otherKeysLabel is the label under which all keys beyond maxCountedKeys are counted.
	otherKeysLabel = "other"
)

// CredentialCount says how often a type of credential was used with one result since the
// node started.
type CredentialCount struct {
	Event      CredentialEvent
	Credential string
	// Code is the status code of the result, or 0 for success.
	Code apierr.Code

	// AccountID and KeyID identify the key of a service account, if Config.CountKeys is set.
	// They are empty for unknown keys and for credentials of people. Only the first 1,000
	// keys are counted individually. For all later keys, both fields are "other".
	AccountID, KeyID string

	N uint64
}

// keyCounts holds the counters of one key, or of a group of keys that are counted together.
type keyCounts struct {
	account, key string
	// n is indexed by the event, the type of credential and the status code.
	n [credentialEvents][credentialTypes][resultCodes]atomic.Uint64
}

// credentialCounts counts how credentials are used. Safe for concurrent use.
type credentialCounts struct {
	// byKey enables separate counters for each key of a service account.
	byKey bool
	// all counts the events that are not attributed to a particular key.
	all keyCounts
	// other counts the events of keys for which keys has no room.
	other keyCounts

	mu sync.RWMutex
	// keys maps the ID of a key to its counters. It is guarded by mu.
	keys map[string]*keyCounts
}

// count counts one use of a credential, with err as its result. The account and key are
// empty if they are not known.
func (c *credentialCounts) count(event CredentialEvent, typ credentialType, account, key string, err error) {
	code := apierr.Code(0)
	if err != nil {
		code = apierr.CodeInternal
		var iamErr *Error
		var tokenErr *IDTokenError
		if errors.As(err, &iamErr) {
			code = iamErr.Code()
		} else if errors.As(err, &tokenErr) {
			code = apierr.CodeUnauthenticated
		}
	}
	counts := &c.all
	if c.byKey && key != "" && account != "" {
		counts = c.countsOf(account, key)
	}
	counts.n[event][typ][code].Add(1)
}

// countsOf returns the counters of a key, and creates them if there is room.
func (c *credentialCounts) countsOf(account, key string) *keyCounts {
	c.mu.RLock()
	k := c.keys[key]
	full := len(c.keys) >= maxCountedKeys
	c.mu.RUnlock()
	switch {
	case k != nil:
		return k
	case full:
		return &c.other
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	k = c.keys[key]
	if k == nil {
		if len(c.keys) >= maxCountedKeys {
			return &c.other
		}
		k = &keyCounts{account: account, key: key}
		c.keys[key] = k
	}
	return k
}

// countClaims counts an authentication with an IAM token. If the token is invalid, claims is nil.
func (c *credentialCounts) countClaims(claims *credential.Claims, err error) {
	if claims == nil {
		c.count(Authenticated, tokenCredential, "", "", err)
		return
	}
	account := ""
	if c.byKey {
		account = accountOfKey(claims)
	}
	c.count(Authenticated, typeOfKey(claims.KeyID), account, claims.KeyID, err)
}

// accountOfKey returns the ID of the service account whose key a token was created with. It
// returns "" if the token goes back to a person's login.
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

// CredentialCounts returns all counts that are not 0.
func (s *Service) CredentialCounts() []CredentialCount {
	c := &s.credentials
	all := []*keyCounts{&c.all, &c.other}
	c.mu.RLock()
	for _, k := range c.keys {
		all = append(all, k)
	}
	c.mu.RUnlock()
	var out []CredentialCount
	for _, k := range all {
		for event := range k.n {
			for typ := range k.n[event] {
				for code := range k.n[event][typ] {
					if n := k.n[event][typ][code].Load(); n > 0 {
						out = append(out, CredentialCount{
							Event: CredentialEvent(event), Credential: credentialNames[typ], Code: apierr.Code(code),
							AccountID: k.account, KeyID: k.key, N: n,
						})
					}
				}
			}
		}
	}
	return out
}
