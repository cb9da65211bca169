package credential

import (
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

const (
	// VendorAudience is the audience that Yandex Cloud's SDKs put into every assertion, whichever
	// server they talk to.
	VendorAudience = "https://iam.api.cloud.yandex.net/iam/v1/tokens"
	// MaxAssertionLife is the maximum lifetime of an assertion.
	MaxAssertionLife = time.Hour
	// MaxAssertionLen is the maximum length of an assertion, in bytes.
	MaxAssertionLen = 8000
	// MaxClockSkew is how far in the future an assertion's issue time may be.
	MaxClockSkew = time.Minute

	// maxUnixSeconds bounds the times in an assertion. It is later than any valid date, and small
	// enough for a float64 to represent exactly.
	maxUnixSeconds = 1 << 36
)

// An AssertionError describes why a JWT assertion was rejected.
type AssertionError struct {
	// Field names the invalid header field or claim. It is "signature" for a wrong signature, and
	// "jwt" if the text as a whole is invalid.
	Field string
	// Text explains the problem to the author of the assertion.
	Text string
	// DependsOnTime is true if the assertion has expired or is not valid yet, which may mean that the
	// client's clock is wrong.
	DependsOnTime bool
}

func (e *AssertionError) Error() string { return e.Text }

// An Assertion is the content of a verified JWT. It proves that the sender holds an authorized key, which is
// an RSA key pair that is registered for a service account.
type Assertion struct {
	KeyID     string
	AccountID string
	// ExpiresAt is when the assertion itself expires, in Unix seconds.
	ExpiresAt int64
}

var assertionParser = jwt.NewParser(
	jwt.WithValidMethods([]string{jwt.SigningMethodPS256.Alg()}), // the parser checks this before it looks up the key
	jwt.WithStrictDecoding(),
	jwt.WithoutClaimsValidation(), // assertionClaims.validate does this
)

// VerifyAssertion verifies a JWT that was signed with an authorized key. The JWT must use PS256, its issuer
// must be the key's account, and its audience must be in the given list. It must be currently valid and have
// a lifetime of at most an hour.
//
// The keyOf callback returns the public key and the account for a key ID. Its errors are returned unchanged;
// all other errors are of type *AssertionError. The caller must still check whether the account is allowed to
// authenticate.
func VerifyAssertion(text string, now time.Time, audiences []string,
	keyOf func(kid string) (*rsa.PublicKey, string, error)) (Assertion, error) {
	if len(text) > MaxAssertionLen {
		return Assertion{}, reject("jwt", "The JWT is longer than %d bytes", MaxAssertionLen)
	}
	// The base64 decoder would silently skip line breaks.
	if strings.ContainsAny(text, "\r\n") {
		return Assertion{}, reject("jwt", "The JWT is malformed")
	}

	var a Assertion
	var rejection error // set by the key function below
	var claims assertionClaims
	token, err := assertionParser.ParseWithClaims(text, &claims, func(token *jwt.Token) (key any, err error) {
		key, a, rejection = assertionKey(token, keyOf)
		return key, rejection
	})
	switch {
	case rejection != nil:
		return Assertion{}, rejection
	case errors.Is(err, jwt.ErrTokenMalformed):
		return Assertion{}, reject("jwt", "The JWT is malformed")
	case token == nil || token.Method != jwt.SigningMethodPS256:
		return Assertion{}, reject("alg", "The JWT must be signed with PS256 (field 'alg' of its header)")
	case err != nil:
		return Assertion{}, reject("signature", "The JWT is not signed by the key that its header names")
	}

	if err := claims.validate(a.AccountID, now, audiences); err != nil {
		return Assertion{}, err
	}
	a.ExpiresAt = int64(math.Floor(float64(*claims.ExpiresAt)))
	return a, nil
}

// assertionKey looks up the public key named in the token's header. In the returned Assertion, only the key
// ID and account ID are set.
func assertionKey(token *jwt.Token, keyOf func(string) (*rsa.PublicKey, string, error)) (*rsa.PublicKey, Assertion, error) {
	// The "crit" header lists extensions that a verifier must understand. We implement none, so reject it
	// (RFC 7515, 4.1.11).
	if _, ok := token.Header["crit"]; ok {
		return nil, Assertion{}, reject("crit", "The field 'crit' in the JWT header is not supported")
	}
	kid, _ := token.Header["kid"].(string)
	if kid == "" {
		return nil, Assertion{}, reject("kid", "The required field 'kid' is missing from the JWT header")
	}
	key, account, err := keyOf(kid)
	if err != nil {
		return nil, Assertion{}, err
	}
	if key == nil || account == "" {
		return nil, Assertion{}, reject("kid", "The key that the JWT header names does not exist")
	}
	return key, Assertion{KeyID: kid, AccountID: account}, nil
}

// assertionClaims holds the claims that are checked.
type assertionClaims struct {
	// RegisteredClaims is embedded only to implement jwt.Claims. It is never decoded.
	jwt.RegisteredClaims `json:"-"`

	Issuer    string           `json:"iss"`
	Audience  jwt.ClaimStrings `json:"aud"` // one string or several
	IssuedAt  *unixSeconds     `json:"iat"`
	NotBefore *unixSeconds     `json:"nbf"`
	ExpiresAt *unixSeconds     `json:"exp"`
}

// unixSeconds is a JWT timestamp: a JSON number from 0 to maxUnixSeconds, with or without a fraction. It
// replaces jwt.NumericDate, which turns out-of-range numbers into arbitrary times.
type unixSeconds float64

func (s *unixSeconds) UnmarshalJSON(text []byte) error {
	var f float64
	if err := json.Unmarshal(text, &f); err != nil {
		return err
	}
	if !(f >= 0 && f <= maxUnixSeconds) {
		return errors.New("not a time")
	}
	*s = unixSeconds(f)
	return nil
}

// validate checks the issuer, the audience and the times of a JWT whose signature has been verified.
func (c *assertionClaims) validate(account string, moment time.Time, audiences []string) error {
	now := unixSeconds(moment.UnixNano()) / 1e9
	skewed := now + unixSeconds(MaxClockSkew.Seconds())
	switch {
	case c.Issuer == "":
		return missing("iss")
	case c.Issuer != account:
		return reject("iss", "The field 'iss' of the JWT must be the id of the service account that the key belongs to")
	case len(c.Audience) == 0:
		return missing("aud")
	case !slices.ContainsFunc(c.Audience, func(aud string) bool { return slices.Contains(audiences, aud) }):
		return reject("aud", "The field 'aud' of the JWT names another audience; %q is right", VendorAudience)
	case c.IssuedAt == nil:
		return missing("iat")
	case c.ExpiresAt == nil:
		return missing("exp")
	case *c.ExpiresAt <= now:
		return &AssertionError{Field: "exp", Text: "The JWT has expired (field 'exp')", DependsOnTime: true}
	case *c.IssuedAt > skewed:
		return &AssertionError{Field: "iat", Text: "The JWT was issued in the future (field 'iat'): is the clock right?", DependsOnTime: true}
	case *c.ExpiresAt <= *c.IssuedAt:
		return reject("exp", "The JWT expires before it was issued (fields 'iat' and 'exp')")
	case *c.ExpiresAt-*c.IssuedAt > unixSeconds(MaxAssertionLife.Seconds()):
		return reject("exp", "The JWT is valid for more than an hour (fields 'iat' and 'exp')")
	case c.NotBefore != nil && *c.NotBefore > skewed:
		return &AssertionError{Field: "nbf", Text: "The JWT is not valid yet (field 'nbf')", DependsOnTime: true}
	}
	return nil
}

func missing(claim string) error {
	return reject(claim, "The required field '%s' is missing from the JWT payload", claim)
}

func reject(field, format string, args ...any) error {
	return &AssertionError{Field: field, Text: fmt.Sprintf(format, args...)}
}
