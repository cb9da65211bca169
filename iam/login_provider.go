package iam

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Provider holds the settings of an OpenID Connect identity provider that authenticates users.
// The zero value means that there is no provider, so nobody can sign in.
type Provider struct {
	// OrganizationID is the organization that the provider's federation belongs to. The provider uses that
	// organization's share of the issuer cache. The field is not stored, and is empty for the provider of
	// user accounts.
	OrganizationID string `json:"-"`

	Issuer string `json:"issuer"`
	// ClientIDs are the accepted audiences of ID tokens. "pemba iam login" uses the first.
	ClientIDs []string `json:"clientIds"`
	// NameClaim is the claim that contains the user's name. The default is DefaultNameClaim.
	NameClaim string `json:"nameClaim,omitempty"`

	// GroupsClaim is the claim that lists the user's external groups for a GroupMapping. The
	// default is "groups". Only the provider of a federation may set it.
	GroupsClaim string `json:"groupsClaim,omitempty"`

	// TrustEmail treats an email address as verified if the email_verified claim is absent. It has no effect
	// if that claim is false.
	TrustEmail bool `json:"trustEmail,omitempty"`

	// ConsoleClientID is the OAuth client of the web console. The default is ClientIDs[0].
	ConsoleClientID string `json:"consoleClientId,omitempty"`

	// ConsoleSecret is the console's OAuth client secret, as an input to SetProvider. An empty string removes
	// the stored secret. Nil keeps the stored secret, provided that the issuer and client stay the same.
	ConsoleSecret *string `json:"-"`
	// SealedSecret is the stored form of ConsoleSecret, encrypted with the data key.
	SealedSecret []byte `json:"sealedSecret,omitempty"`

	// MaxLoginAge is how long a login lasts. The default is DefaultLoginAge. It is stored here
	// only for user accounts. For a federation, providerAt copies it from SAMLSettings.CookieMaxAge.
	MaxLoginAge time.Duration `json:"maxLoginAge,omitempty"`

	// LoginsSince is a cutoff time in Unix nanoseconds, which endOldLogins sets when the maximum login age
	// changes. Logins that began at or before the cutoff are invalid. See AgeChanges for an exception.
	LoginsSince int64 `json:"loginsSince,omitempty"`
	// AgeChanges counts how often the maximum login age has changed. Each login records the count at sign-in.
	// A login with the current count is exempt from LoginsSince: it must have begun after the cutoff was set,
	// whatever its timestamp says.
	AgeChanges uint32 `json:"ageChanges,omitempty"`

	// Restricted is a generation number for the settings. SetProvider increments it if the new settings
	// reject ID tokens that were accepted before, or map them to different users. Logins from an earlier
	// generation are invalid, even if the old settings are restored.
	Restricted int `json:"restricted,omitempty"`

	// IfGeneration is an optional precondition for SetProvider. If it is nonzero, it must equal the stored
	// provider's Generation.
	IfGeneration int64 `json:"-"`
}

// Generation returns the version of the provider's settings, a positive number that increases with each
// change that ends all logins.
func (p *Provider) Generation() int64 { return int64(p.Restricted) + 1 }

// requireGeneration checks that the provider has the expected generation. Zero skips the check. This keeps a
// caller from writing back stale settings, which could readmit users whom a concurrent change has locked out.
func (p *Provider) requireGeneration(want int64) error {
	if want != 0 && want != p.Generation() {
		return newError(apierr.PreconditionFailed, "the identity provider has changed since it was read", "read it again, and retry your change")
	}
	return nil
}

// DefaultNameClaim is the default for Provider.NameClaim. It is the only claim whose value an issuer never
// reassigns to another person.
const DefaultNameClaim = "sub"

// Limits of a provider.
const (
	maxIssuer       = 1000 // bytes
	maxClientID     = 255  // bytes
	maxClientIDs    = maxSettingItems
	maxClientSecret = 2048 // bytes
	maxClaimName    = 64   // bytes
)

// isSet reports whether users can sign in.
func (p *Provider) isSet() bool { return p.Issuer != "" }

// replacing returns the provider to store when p replaces an existing provider. It carries over LoginsSince
// and Restricted, and increments Restricted if the change must end all existing logins.
func (p Provider) replacing(old Provider) Provider {
	p.Restricted = old.Restricted
	p.LoginsSince = old.LoginsSince
	p.AgeChanges = old.AgeChanges
	namesOtherUsers := p.Issuer != old.Issuer || p.nameClaim() != old.nameClaim()
	distrustsEmail := old.TrustEmail && !p.TrustEmail
	dropsClient := slices.ContainsFunc(old.ClientIDs, func(id string) bool { return !slices.Contains(p.ClientIDs, id) })
	if old.isSet() && (namesOtherUsers || distrustsEmail || dropsClient) {
		p.Restricted++
	}
	return p
}

func (p *Provider) nameClaim() string { return cmp.Or(p.NameClaim, DefaultNameClaim) }

func (p *Provider) groupsClaim() string { return cmp.Or(p.GroupsClaim, "groups") }

func (p *Provider) hasConsoleSettings() bool {
	return p.ConsoleClientID != "" || (p.ConsoleSecret != nil && *p.ConsoleSecret != "")
}

// check validates the settings of a provider. Without an issuer, all other settings must be empty.
func (p *Provider) check() error {
	if !p.isSet() {
		if len(p.ClientIDs) > 0 || p.NameClaim != "" || p.GroupsClaim != "" || p.TrustEmail || p.MaxLoginAge != 0 || p.hasConsoleSettings() {
			return invalid("provider.issuer", "", "the issuer is missing", "set it, or omit everything to remove the identity provider")
		}
		return nil
	}
	if !isValidIssuer(p.Issuer) {
		return invalid("provider.issuer", p.Issuer, "invalid issuer", "use the HTTPS address of the issuer, exactly as in the claim iss of its ID tokens")
	}

	if len(p.ClientIDs) == 0 || len(p.ClientIDs) > maxClientIDs {
		return invalid("provider.client_ids", "", fmt.Sprintf("there are %d client IDs", len(p.ClientIDs)), fmt.Sprintf("use 1 to %d", maxClientIDs))
	}
	for _, id := range p.ClientIDs {
		if id == "" || !isText(id, maxClientID) {
			return invalid("provider.client_ids", id, "invalid client ID", fmt.Sprintf("use 1 to %d bytes of printable text", maxClientID))
		}
	}

	if !isText(p.ConsoleClientID, maxClientID) {
		return invalid("provider.console_client_id", p.ConsoleClientID, "invalid client ID", fmt.Sprintf("use up to %d bytes of printable text", maxClientID))
	}
	if p.ConsoleSecret != nil && !isText(*p.ConsoleSecret, maxClientSecret) {
		return invalid("console_client_secret", "", "invalid client secret", fmt.Sprintf("use up to %d bytes of printable text", maxClientSecret))
	}

	if age := p.maxLoginAge(); age < shortestLoginAge || age > longestLoginAge {
		return invalid("provider.max_login_age", age.String(), "the maximum age of a login is out of range", "use 10 minutes to 31 days (744h)")
	}
	if !isText(p.GroupsClaim, maxClaimName) {
		return invalid("provider.groups_claim", p.GroupsClaim, "invalid name of a claim", "use for example groups or realm_access.roles")
	}
	if !isText(p.NameClaim, maxClaimName) {
		return invalid("provider.name_claim", p.NameClaim, "invalid name of a claim", "use for example sub or email")
	}
	return nil
}

// isValidIssuer reports whether a string is a valid issuer URL. The URL must use HTTP or HTTPS, have a host,
// and be at most maxIssuer bytes long. It must not have a user, query or fragment.
func isValidIssuer(issuer string) bool {
	u, err := url.Parse(issuer)
	if err != nil || len(issuer) > maxIssuer {
		return false
	}
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}

// userProviderKey is the key of the record that holds the Provider of user accounts.
const userProviderKey = "user-accounts/provider"

// providerAt returns the identity provider of a federation, or the provider of user accounts if federationID
// is empty. It returns the zero value if there is none.
func providerAt(v *authz.ReservedView, federationID string) (p Provider, err error) {
	if federationID == "" {
		_, err = load(v, userProviderKey, &p)
		return p, err
	}
	f, err := federationAt(v, federationID)
	if err != nil || f == nil || f.Deleting {
		return Provider{}, err
	}
	f.Provider.MaxLoginAge = time.Duration(f.SAML.CookieMaxAge)
	f.Provider.OrganizationID = f.OrganizationID
	return f.Provider, nil
}

// issuersOf returns the ID token verifier to use for an organization's identity providers.
func (s *Service) issuersOf(organizationID string) *oidc.Verifier {
	return s.config.Issuers.For(work.Organization(organizationID))
}

// Provider returns the identity provider of a federation, or the provider of user accounts if federationID is
// empty. It requires no authentication, because clients need the result in order to sign in.
func (s *Service) Provider(ctx context.Context, call *Call, federationID string) (*Provider, error) {
	v, err := s.view(ctx, call.consistency())
	if err != nil {
		return nil, err
	}
	call.Seen = v.Token

	p, err := providerAt(v, federationID)
	if federationID != "" {
		// Clear MaxLoginAge so that clients can pass the result back to SetProvider, which rejects this field
		// for a federation.
		p.MaxLoginAge = 0
	}
	if err != nil || p.isSet() {
		return &p, err
	}

	what := "federation " + federationID
	fix := "check the ID of the federation"
	command := "federation update " + federationID
	if federationID == "" {
		what = "user accounts"
		fix = "set --federation to the ID of your federation"
		command = "admin provider"
	}
	return nil, &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceIdentityProvider,
		Field:   "federation_id",
		Value:   federationID,
		Message: "there is no identity provider for " + what,
		Fix:     fix + ", or have an administrator run: pemba iam " + command + " --issuer URL --client-id ID",
	}
}

// SetProvider sets the identity provider of a federation, or the provider of user accounts if federationID is
// empty. Whoever controls the provider can sign in as any of its users. So for a federation, the caller must
// be allowed to act as all its users. For user accounts, the caller must be an operator.
//
// All existing logins end if the issuer or the name claim changes, a client ID is removed, or TrustEmail is
// turned off.
func (s *Service) SetProvider(ctx context.Context, call *Call, federationID string, p Provider) (*Operation, error) {
	if err := p.check(); err != nil {
		return nil, err
	}
	if federationID != "" && p.MaxLoginAge != 0 {
		return nil, invalid("provider.max_login_age", p.MaxLoginAge.String(), "the maximum age of a federation's logins is its cookie_max_age",
			"omit it, and run: pemba iam federation update ID --max-login-age DURATION")
	}
	if federationID == "" && p.GroupsClaim != "" {
		return nil, invalid("provider.groups_claim", p.GroupsClaim, "only federations have group mappings", "omit it, or name a federation")
	}
	if p.isSet() {
		if err := s.config.Issuers.CheckURL(p.Issuer); err != nil {
			return nil, invalid("provider.issuer", p.Issuer, err.Error(), "use HTTPS, or allow the host with --iam-private-issuers on every node")
		}
	}

	return s.change(ctx, call, "SetIdentityProvider", "Change how users sign in", func(c *change) error {
		if federationID == "" {
			return c.setUserProvider(&p)
		}

		f, err := c.federation(federationID, "organization-manager.federations.update")
		if err != nil {
			return err
		}
		if err := c.authorizeActAsUsers(f); err != nil {
			return err
		}
		if err := f.Provider.requireGeneration(p.IfGeneration); err != nil {
			return err
		}

		if err := c.setConsoleSecret(f.ID, &p, &f.Provider); err != nil {
			return err
		}
		f.Provider = p.replacing(f.Provider)
		c.put(federationKey(f.ID), f)
		c.op.Resource = f.resource()
		c.op.Federation = f
		return nil
	})
}

// setUserProvider collects the writes that make p the identity provider of user accounts. The caller must be
// an operator.
func (c *change) setUserProvider(p *Provider) error {
	if err := c.requireOperator(); err != nil {
		return err
	}

	var old Provider
	if _, err := c.load(userProviderKey, &old); err != nil {
		return err
	}
	if err := old.requireGeneration(p.IfGeneration); err != nil {
		return err
	}

	old.endOldLogins(old.MaxLoginAge, p.MaxLoginAge, c.view)
	if err := c.setConsoleSecret("", p, &old); err != nil {
		return err
	}
	c.put(userProviderKey, p.replacing(old))
	return c.requireNoImpersonation("user accounts")
}

// authorizeActAsUsers returns an error unless the caller may act as every user of a federation,
// including users who will be added later.
func (c *change) authorizeActAsUsers(f *Federation) error {
	if err := c.requireNoImpersonation(f.resource().String()); err != nil {
		return err
	}
	if err := c.authorizeAddUsers(f.OrganizationID, f.ID); err != nil {
		return err
	}
	if m, err := c.groupMapping(f.ID); err != nil {
		return err
	} else if m != nil {
		// Whoever controls the provider also decides who is in the mapped groups.
		if err := c.authorizeMemberChange(f, m.Items, nil); err != nil {
			return err
		}
	}
	for who := range usersOf(c.view, f) {
		if err := c.ctx.Err(); err != nil {
			return err
		}
		if err := c.authorizeActAs(who); err != nil {
			return err
		}
	}
	return nil
}

// providerKey returns the record key for a federation's provider. An empty federationID selects the provider
// of user accounts.
func providerKey(federationID string) string {
	if federationID == "" {
		return userProviderKey
	}
	return federationKey(federationID)
}

// nameIn returns the user's name from the verified claims of an ID token.
func (p *Provider) nameIn(claims *oidc.Claims) (string, error) {
	claim := p.nameClaim()
	value, err := claims.Lookup(claim)
	name, _ := value.(string)
	switch {
	case err != nil:
		return "", err
	case name == "" || !isText(name, maxLogin):
		return "", &IDTokenError{IsSigned: true, Err: fmt.Errorf("its claim %q is not a name of 1 to %d bytes of printable text", claim, maxLogin)}
	}
	return name, nil
}

// verifiedEmail returns the user's email address if the issuer has verified it, else "".
func verifiedEmail(claims *oidc.Claims) string {
	value, err := claims.Lookup("email")
	email, _ := value.(string)
	if err != nil || !isText(email, maxEmail) {
		return ""
	}
	return email
}

// clientOf returns the first of p.ClientIDs that appears in the token's audience.
func (p *Provider) clientOf(claims *oidc.Claims) string {
	for _, id := range p.ClientIDs {
		if slices.Contains(claims.Audience, id) {
			return id
		}
	}
	return ""
}

// DefaultLoginAge is how long a login lasts unless its federation or identity provider sets another maximum
// age.
const DefaultLoginAge = 12 * time.Hour

// Bounds of Provider.MaxLoginAge.
const (
	shortestLoginAge = 10 * time.Minute
	longestLoginAge  = 31 * 24 * time.Hour
)

func (p *Provider) maxLoginAge() time.Duration { return cmp.Or(p.MaxLoginAge, DefaultLoginAge) }

// endOldLogins permanently ends the logins that have exceeded the previous maximum age. It must be called
// whenever the maximum changes, because raising it would otherwise revive them.
func (p *Provider) endOldLogins(from, to time.Duration, v *authz.ReservedView) {
	if from != to {
		p.LoginsSince = max(p.LoginsSince, v.Time-int64(cmp.Or(from, DefaultLoginAge)))
		p.AgeChanges++
	}
}

// end returns the time at which the login ends, in Unix nanoseconds. If the provider's maximum age has been
// lowered since the sign-in, the lower value applies. The result is 0 if the login has been invalidated by a
// provider change, a restore from a backup, or a reset of the cluster's time.
func (l *Login) end(v *authz.ReservedView) (int64, error) {
	p, err := providerAt(v, l.FederationID)
	if err != nil {
		return 0, err
	}
	providerChanged := p.Issuer != l.Issuer || p.Restricted != l.Restricted
	isTooOld := l.CreatedAt <= p.LoginsSince && l.AgeChanges < p.AgeChanges
	if providerChanged || isTooOld || l.Restored != restoredClusterID(v) || l.TimeResets < v.TimeResets() {
		return 0, nil
	}
	if l.isConsole() && l.ClientID != p.consoleClient() {
		return 0, nil
	}
	return min(l.ExpiresAt, l.CreatedAt+int64(p.maxLoginAge())), nil
}
