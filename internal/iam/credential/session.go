package credential

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

const (
	sessionPrefix  = "s1."
	sessionVersion = 1
)

// A Session is the content of a session token: an ephemeral access key, and the IAM token that
// requested it. Texts have at most MaxClaimLen bytes.
type Session struct {
	AccessKeyID string
	Name        string // that the client chose, for logs

	// Claims are those of the IAM token, but the key can be for another subject and end
	// earlier. SigningKeyID is empty.
	Claims
}

func (s *Session) texts() []*string {
	claims := s.Claims.texts()
	return append([]*string{&s.AccessKeyID, &s.Name}, claims[1:]...) // the first is SigningKeyID
}

// SignSession returns a session token, and the secret of its access key, which only this data
// key can derive from the token.
func (k *DataKey) SignSession(s *Session) (token, secret string) {
	raw := encodeTexts(sessionVersion, s.IssuedAt, s.ExpiresAt, s.texts())
	return sessionPrefix + base64.RawURLEncoding.EncodeToString(append(raw, macOf(k.tokens(), raw)...)), k.sessionSecret(raw)
}

func (k *DataKey) sessionSecret(raw []byte) string {
	return accessSecretPrefix + base64.RawURLEncoding.EncodeToString(macOf(k.secrets(), raw))[:ephemeralSecretChars]
}

// OpenSession returns the content of a session token and the secret of its access key. It does
// not check expiry. If the token is not one that this key has signed, ok is false. secret is
// set then, too, so that callers can take the same time.
func (k *DataKey) OpenSession(token string) (s Session, secret string, ok bool) {
	text, ok := strings.CutPrefix(token, sessionPrefix)
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if !ok || err != nil || len(token) > MaxTokenLen || len(raw) < sha256.Size {
		return Session{}, "", false
	}
	raw, mac := raw[:len(raw)-sha256.Size], raw[len(raw)-sha256.Size:]
	ok = hmac.Equal(mac, macOf(k.tokens(), raw))
	ok = decodeTexts(raw, sessionVersion, &s.IssuedAt, &s.ExpiresAt, s.texts()) && ok
	return s, k.sessionSecret(raw), ok
}
