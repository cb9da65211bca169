package iam

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// credentialType is what a caller authenticates or gets a token with. An IAM token counts as
// the credential that it was created with, if that is known.
type credentialType uint8

const (
	ofToken credentialType = iota
	ofAuthorizedKey
	ofAPIKey
	ofAccessKey
	ofEphemeralKey
	ofFederatedCredential
	ofRefreshToken
	ofIDToken // of a person
	credentialTypes
)

var credentialNames = [credentialTypes]string{"iam_token", "authorized_key", "api_key", "access_key", "ephemeral_key", "federated_credential", "refresh_token", "id_token"}

// typeOfKey returns the type of the credential that a token was created with.
func typeOfKey(id string) credentialType {
	switch {
	case strings.HasPrefix(id, keyPrefix):
		return ofAuthorizedKey
	case strings.HasPrefix(id, federatedCredentialPrefix):
		return ofFederatedCredential
	case strings.HasPrefix(id, loginPrefix):
		return ofRefreshToken
	}
	return ofToken
}

// CredentialEvent is what credentials are counted for.
type CredentialEvent uint8

// The events.
const (
	Authenticated CredentialEvent = iota // a request with the credential, or with a token that it created
	TokenCreated                         // an IAM token was requested with it
	credentialEvents
)

const (
	resultCodes    = apierr.MaxCode + 1 // 0 = success
	maxCountedKeys = 1000
	furtherKeys    = "other"
)

// CredentialCount is how often an event had a result since the node started.
type CredentialCount struct {
	Event      CredentialEvent
	Credential string
	Code       apierr.Code // 0 = success

	// With Config.CountKeys. "" = not known or not of a service account, "other" = one of
	// those that were used after the first 1,000.
	AccountID, KeyID string

	N uint64
}

// keyCounts are the counts of one credential, or of all.
type keyCounts struct {
	account, key string
	n            [credentialEvents][credentialTypes][resultCodes]atomic.Uint64
}

// credentialCounts counts how credentials are used. Safe for concurrent use.
type credentialCounts struct {
	byKey bool
	all   keyCounts // without byKey; else those without a known key
	other keyCounts // with byKey: what keys has no room for
	mu    sync.RWMutex
	keys  map[string]*keyCounts // with byKey, by ID; guarded by mu
}

// count counts an event. key is "" if it is not known.
func (c *credentialCounts) count(event CredentialEvent, with credentialType, account, key string, err error) {
	code := apierr.Code(0)
	if err != nil {
		code = apierr.CodeInternal
		if e := (*Error)(nil); errors.As(err, &e) {
			code = e.Code()
		} else if e := (*IDTokenError)(nil); errors.As(err, &e) {
			code = apierr.CodeUnauthenticated
		}
	}
	of := &c.all
	if c.byKey && key != "" && account != "" {
		of = c.of(account, key)
	}
	of.n[event][with][code].Add(1)
}

func (c *credentialCounts) of(account, key string) *keyCounts {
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
	if k = c.keys[key]; k == nil {
		if len(c.keys) >= maxCountedKeys {
			return &c.other
		}
		k = &keyCounts{account: account, key: key}
		c.keys[key] = k
	}
	return k
}

// countClaims counts an authentication with a token. claims are nil if it is invalid.
func (c *credentialCounts) countClaims(claims *credential.Claims, err error) {
	if claims == nil {
		c.count(Authenticated, ofToken, "", "", err)
		return
	}
	account := ""
	if c.byKey {
		account = accountOfKey(claims)
	}
	c.count(Authenticated, typeOfKey(claims.KeyID), account, claims.KeyID, err)
}

// accountOfKey returns the service account that owns the key of a token, "" = a person's.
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
			for with := range k.n[event] {
				for code := range k.n[event][with] {
					if n := k.n[event][with][code].Load(); n > 0 {
						out = append(out, CredentialCount{CredentialEvent(event), credentialNames[with], apierr.Code(code), k.account, k.key, n})
					}
				}
			}
		}
	}
	return out
}
