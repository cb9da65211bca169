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
	// VendorAudience is the audience that the cloud's SDKs put into every assertion,
	// regardless of the server.
	VendorAudience = "https://iam.api.cloud.yandex.net/iam/v1/tokens"
	// MaxAssertionLife is the maximum lifetime of an assertion.
	MaxAssertionLife = time.Hour
	// MaxAssertionLen is the maximum length of an assertion, in bytes.
	MaxAssertionLen = 8000
	// MaxClockSkew is how far in the future an assertion may have been issued.
	MaxClockSkew = time.Minute

	maxUnixSeconds = 1 << 36 // later than every valid date, and exact as a float64
)

// An AssertionError says why an assertion was refused.
type AssertionError struct {
	Field string // invalid header or claim; "signature", or "jwt" for the whole text
	Text  string // a sentence for the author of the assertion
}

func (e *AssertionError) Error() string { return e.Text }

// An Assertion is a verified assertion: its author holds an authorized key of the
// account.
type Assertion struct {
	KeyID     string
	AccountID string
	ExpiresAt int64 // expiry of the assertion itself, Unix seconds
}

var assertionParser = jwt.NewParser(
	jwt.WithValidMethods([]string{jwt.SigningMethodPS256.Alg()}), // checked before keyOf is called
	jwt.WithStrictDecoding(),
	jwt.WithoutClaimsValidation(), // judge validates them
)

// VerifyAssertion verifies a JWT that was signed with an authorized key. It accepts
// only PS256, the account of the key kid as issuer, one of audiences, and a lifetime
// of at most an hour that includes now. keyOf returns the public key and the account
// of a key ID; its errors are returned unchanged. Every refusal is an
// *AssertionError. The caller checks whether the account may authenticate.
func VerifyAssertion(text string, now time.Time, audiences []string,
	keyOf func(kid string) (*rsa.PublicKey, string, error)) (Assertion, error) {
	if len(text) > MaxAssertionLen {
		return Assertion{}, refuse("jwt", "The JWT is longer than %d bytes", MaxAssertionLen)
	}
	if strings.ContainsAny(text, "\r\n") { // base64 decoding would ignore them
		return Assertion{}, refuse("jwt", "The JWT is malformed")
	}
	var a Assertion
	var refusal error // set by the key function below
	var claims assertionClaims
	token, err := assertionParser.ParseWithClaims(text, &claims, func(token *jwt.Token) (key any, err error) {
		key, a, refusal = assertionKey(token, keyOf)
		return key, refusal
	})
	switch {
	case refusal != nil:
		return Assertion{}, refusal
	case errors.Is(err, jwt.ErrTokenMalformed):
		return Assertion{}, refuse("jwt", "The JWT is malformed")
	case token == nil || token.Method != jwt.SigningMethodPS256:
		return Assertion{}, refuse("alg", "The JWT must be signed with PS256 (field 'alg' of its header)")
	case err != nil:
		return Assertion{}, refuse("signature", "The JWT is not signed by the key that its header names")
	}
	if err := claims.judge(a.AccountID, now, audiences); err != nil {
		return Assertion{}, err
	}
	a.ExpiresAt = int64(math.Floor(float64(*claims.ExpiresAt)))
	return a, nil
}

// assertionKey returns the key that the header names.
func assertionKey(token *jwt.Token, keyOf func(string) (*rsa.PublicKey, string, error)) (*rsa.PublicKey, Assertion, error) {
	if _, ok := token.Header["crit"]; ok { // RFC 7515 4.1.11: refuse extensions that we do not implement
		return nil, Assertion{}, refuse("crit", "The field 'crit' in the JWT header is not supported")
	}
	kid, _ := token.Header["kid"].(string)
	if kid == "" {
		return nil, Assertion{}, refuse("kid", "The required field 'kid' is missing from the JWT header")
	}
	key, account, err := keyOf(kid)
	if err != nil {
		return nil, Assertion{}, err
	}
	if key == nil || account == "" {
		return nil, Assertion{}, refuse("kid", "The key that the JWT header names does not exist")
	}
	return key, Assertion{KeyID: kid, AccountID: account}, nil
}

// assertionClaims holds the claims that are checked.
type assertionClaims struct {
	jwt.RegisteredClaims `json:"-"` // only to implement jwt.Claims; not decoded

	Issuer    string           `json:"iss"`
	Audience  jwt.ClaimStrings `json:"aud"` // one string or several
	IssuedAt  *unixSeconds     `json:"iat"`
	NotBefore *unixSeconds     `json:"nbf"`
	ExpiresAt *unixSeconds     `json:"exp"`
}

// unixSeconds is a JSON number from 0 to maxUnixSeconds, with or without a fraction.
// The library's type accepts numbers that are too large and turns them into
// arbitrary times.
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

// judge validates the claims. The signature has been verified.
func (c *assertionClaims) judge(account string, at time.Time, audiences []string) error {
	now := unixSeconds(at.UnixNano()) / 1e9
	skewed := now + unixSeconds(MaxClockSkew.Seconds())
	switch {
	case c.Issuer == "":
		return missing("iss")
	case c.Issuer != account:
		return refuse("iss", "The field 'iss' of the JWT must be the id of the service account that the key belongs to")
	case len(c.Audience) == 0:
		return missing("aud")
	case !slices.ContainsFunc(c.Audience, func(aud string) bool { return slices.Contains(audiences, aud) }):
		return refuse("aud", "The field 'aud' of the JWT names another audience; %q is right", VendorAudience)
	case c.IssuedAt == nil:
		return missing("iat")
	case c.ExpiresAt == nil:
		return missing("exp")
	case *c.ExpiresAt <= now:
		return refuse("exp", "The JWT has expired (field 'exp')")
	case *c.IssuedAt > skewed:
		return refuse("iat", "The JWT was issued in the future (field 'iat'): is the clock right?")
	case *c.ExpiresAt <= *c.IssuedAt:
		return refuse("exp", "The JWT expires before it was issued (fields 'iat' and 'exp')")
	case *c.ExpiresAt-*c.IssuedAt > unixSeconds(MaxAssertionLife.Seconds()):
		return refuse("exp", "The JWT is valid for more than an hour (fields 'iat' and 'exp')")
	case c.NotBefore != nil && *c.NotBefore > skewed:
		return refuse("nbf", "The JWT is not valid yet (field 'nbf')")
	}
	return nil
}

func missing(claim string) error {
	return refuse(claim, "The required field '%s' is missing from the JWT payload", claim)
}

func refuse(field, format string, args ...any) error {
	return &AssertionError{Field: field, Text: fmt.Sprintf(format, args...)}
}
