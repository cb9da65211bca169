package forwardauth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/tuple"
)

// SubjectConfig selects the source of the subject of a check. Exactly one of JWT and Header is set.
type SubjectConfig struct {
	Type string     `yaml:"type"`
	JWT  *JWTConfig `yaml:"jwt"`
	// Header names a header in which the gateway passes the subject's ID.
	Header string `yaml:"header"`
}

// JWTConfig describes the bearer tokens to accept.
type JWTConfig struct {
	// Issuer, JWKSURL, AllowPlaintext and Audience are described at oidc.TrustedIssuer.
	Issuer         string `yaml:"issuer"`
	JWKSURL        string `yaml:"jwks_url"`
	AllowPlaintext bool   `yaml:"allow_plaintext"`
	Audience       string `yaml:"audience"`
	// ClientIDs, if set, lists the accepted OAuth clients.
	ClientIDs []string `yaml:"client_ids"`
	// AllowMissingAudience accepts tokens whose claim aud is missing or an empty list. It requires ClientIDs.
	AllowMissingAudience bool `yaml:"allow_missing_audience"`
	// SubjectClaim names the claim that holds the subject's ID. The default is sub.
	SubjectClaim string `yaml:"subject_claim"`

	issuer oidc.TrustedIssuer
	// verifier holds the issuer's keys. Authorizer.setVerifier sets it before the configuration is used.
	verifier *oidc.Verifier
}

// compile validates j and sets its defaults.
func (j *JWTConfig) compile() error {
	j.SubjectClaim = cmp.Or(j.SubjectClaim, "sub")
	j.issuer = oidc.TrustedIssuer{Issuer: j.Issuer, KeySetURL: j.JWKSURL, AllowPlaintext: j.AllowPlaintext, Audience: j.Audience}
	switch {
	case j.Issuer == "" || (j.Audience == "" && !j.AllowMissingAudience):
		return errors.New("subject.jwt needs an issuer and an audience; for tokens without an audience, set client_ids and allow_missing_audience: true")
	case !claimSyntax.MatchString(j.SubjectClaim) || strings.HasPrefix(j.SubjectClaim, claimPrefix):
		return fmt.Errorf("subject.jwt.subject_claim %q: expected the name of a claim, such as oid", j.SubjectClaim)
	case j.AllowMissingAudience && j.ClientIDs == nil:
		return errors.New("subject.jwt.allow_missing_audience needs client_ids, or the tokens of every client would be accepted")
	case j.AllowMissingAudience:
		j.issuer.ClientsWithoutAudience = j.ClientIDs
	}
	return j.issuer.Validate("subject.jwt.issuer", "jwks_url", "allow_plaintext: true")
}

// hasSameKeys reports whether j and other, which may be nil, fetch the keys of the same issuer from the same URL.
func (j *JWTConfig) hasSameKeys(other *JWTConfig) bool {
	return other != nil && j.Issuer == other.Issuer && j.JWKSURL == other.JWKSURL
}

var headerSyntax = regexp.MustCompile(`^[A-Za-z0-9-]+$`)

func (s *SubjectConfig) validate() error {
	switch {
	case !tuple.ValidType(s.Type):
		return errors.New("subject needs a valid type, such as user")
	case (s.JWT == nil) == (s.Header == ""):
		return errors.New("subject needs either jwt or header")
	case s.JWT == nil && !headerSyntax.MatchString(s.Header):
		return fmt.Errorf("subject.header %q: use only letters, digits and hyphens", s.Header)
	case s.JWT == nil:
		return nil
	}
	return s.JWT.compile()
}

// An identity is what the routes need to know about a user. It is shared between requests and must not be modified.
type identity struct {
	// id is the subject's ID, which is never a wildcard or a userset.
	id string
	// scopes and claims hold only those of the token's scopes and claims that some route names.
	scopes []string
	claims map[string]any
}

// errNoIdentity is wrapped by the errors that result in status 401.
var errNoIdentity = errors.New("no valid identity")

// authenticate returns the user who has sent a request. An error that does not wrap errNoIdentity means that the
// issuer's keys are unavailable.
func (c *Config) authenticate(ctx context.Context, header http.Header) (identity, error) {
	if c.Subject.JWT != nil {
		return c.verifyBearer(ctx, header.Get("Authorization"))
	}
	id := header.Get(c.Subject.Header)
	if !tuple.ValidID(id) {
		return identity{}, fmt.Errorf("%w: the subject is missing or is not a valid ID", errNoIdentity)
	}
	return identity{id: id}, nil
}

// verifyBearer returns the user whose token is in an Authorization header.
func (c *Config) verifyBearer(ctx context.Context, authorization string) (identity, error) {
	scheme, token, _ := strings.Cut(authorization, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return identity{}, fmt.Errorf("%w: the request has no bearer token", errNoIdentity)
	}

	digest := sha256.Sum256([]byte(token))
	if user, ok := c.tokens.lookup(digest, time.Now()); ok {
		return user, nil
	}

	jwt := c.Subject.JWT
	claims, err := jwt.issuer.Verify(ctx, jwt.verifier, strings.TrimLeft(token, " "))
	if err == nil && jwt.ClientIDs != nil {
		if claims.ClientClaim() == "" {
			return identity{}, fmt.Errorf("%w: client_ids is set, but the token has no azp, client_id, cid or appid", errNoIdentity)
		}
		err = claims.CheckClient(jwt.ClientIDs)
	}
	switch rejected, isRejected := errors.AsType[*oidc.Error](err); {
	case isRejected && rejected.IsSigned:
		return identity{}, fmt.Errorf("%w: the token is rejected because %w", errNoIdentity, rejected.Err)
	case isRejected:
		// The parser's error could quote the token.
		return identity{}, fmt.Errorf("%w: the token is not a JWT that the issuer has signed", errNoIdentity)
	case err != nil:
		return identity{}, err
	}

	user := c.identityIn(claims)
	if !tuple.ValidID(user.id) {
		return identity{}, fmt.Errorf("%w: the claim %s is missing, is unverified, or is not a string with a valid ID", errNoIdentity, jwt.SubjectClaim)
	}

	verified := verifiedToken{user: user, verifyTime: time.Now(), expireTime: claims.Expiry}
	if len(user.claims) > 0 {
		verified.claimBytes = len(token)
	}
	c.tokens.add(digest, verified)
	return user, nil
}

// identityIn extracts what the routes need from a token's claims.
func (c *Config) identityIn(claims *oidc.Claims) identity {
	user := identity{claims: map[string]any{}}
	user.id, _ = verifiedClaim(claims, c.Subject.JWT.SubjectClaim).(string)
	for name := range c.claims {
		if value := verifiedClaim(claims, name); value != nil {
			user.claims[name] = value
		}
	}
	for scope := range c.scopes {
		if hasScope(verifiedClaim(claims, "scope"), scope) || hasScope(verifiedClaim(claims, "scp"), scope) {
			user.scopes = append(user.scopes, scope)
		}
	}
	return user
}

// verifiedClaim returns the value of a claim. It returns nil if the claim is missing, or is an email address or phone
// number that the issuer has not verified. That includes custom claims such as https://example.com/email.
func verifiedClaim(claims *oidc.Claims, name string) any {
	value, err := claims.Lookup(name)
	isVerified, _ := claims.Lookup(name + "_verified") // Such a name never causes an error.
	if err != nil || (strings.HasSuffix(strings.ToLower(name), "email") && isVerified != true) {
		return nil
	}
	return value
}

// hasScope reports whether a claim, which is an array or a space-separated string, contains a scope. Other whitespace
// does not separate scopes, because the issuer has granted such a text as one scope.
func hasScope(claim any, scope string) bool {
	if list, isList := claim.([]any); isList {
		return slices.Contains(list, any(scope))
	}
	text, _ := claim.(string)
	return strings.Contains(" "+text+" ", " "+scope+" ")
}

const (
	maxCachedTokens = 10_000
	// maxClaimBytes limits the cached claims, since one claim can list thousands of groups.
	maxClaimBytes = 16 << 20
	// maxTokenAge limits how long a cached token outlives the removal of its signing key.
	maxTokenAge = 10 * time.Second
)

// A tokenCache remembers verified tokens by their SHA-256 digest, because verifying a signature costs more than a
// check. Each Config has its own cache, so no token outlives a change of the routes file.
type tokenCache struct {
	mu         sync.Mutex // guards the fields below
	tokens     map[[sha256.Size]byte]verifiedToken
	claimBytes int
}

type verifiedToken struct {
	user                   identity
	verifyTime, expireTime time.Time
	// claimBytes is an upper bound for the encoded size of user.claims.
	claimBytes int
}

func (c *tokenCache) lookup(digest [sha256.Size]byte, now time.Time) (user identity, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	token, ok := c.tokens[digest]
	return token.user, ok && now.Before(token.expireTime) && now.Sub(token.verifyTime) < maxTokenAge
}

func (c *tokenCache) add(digest [sha256.Size]byte, token verifiedToken) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tokens == nil || len(c.tokens) >= maxCachedTokens || c.claimBytes >= maxClaimBytes {
		c.tokens = map[[sha256.Size]byte]verifiedToken{}
		c.claimBytes = 0
	}
	c.claimBytes += token.claimBytes
	c.tokens[digest] = token
}
