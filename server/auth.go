package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// callers authenticates clients and looks up their privileges.
type callers struct {
	table  *reloader[callerTable]
	tokens *idTokens // nil if ID tokens are not accepted
	// iam verifies IAM tokens. It is nil if the node has no IAM.
	iam *iam.Service
	// isEdge is true if the node is an edge.
	isEdge bool
	// now returns the current time for checking whether credentials have expired.
	now func() time.Time
	// clock is the node's clock. It is nil until useClock has been called.
	clock *clock.Clock
}

// openCallers loads the keys file of c. It returns nil if there is no keys file, in which case
// clients need no key.
func openCallers(log *slog.Logger, c *Config) (*callers, error) {
	if c.KeysFile == "" {
		if c.TLSClientCA != "" {
			log.Warn(`clients with a certificate may do everything, for example delete every tenant; ` +
				`--keys-file can restrict them with lines such as "cert:NAME scopes=check"`)
		}
		return nil, nil
	}
	table, err := loadKeys(log, c)
	if err != nil {
		return nil, err
	}

	tokens := newIDTokens(log, c.OIDC, c.budgetedMemory()/issuerWaitDivisor)
	return &callers{table: table, tokens: tokens, isEdge: c.Edge.IsEnabled(), now: time.Now}, nil
}

// useClock makes keys and ID tokens expire by the node's time instead of the wall clock. Call it before the first client
// is authenticated.
func (c *callers) useClock(nodeClock *clock.Clock) {
	if c == nil {
		return
	}
	c.clock = nodeClock
	c.now = nodeClock.Now
	if c.tokens != nil {
		c.tokens.now = c.now
	}
}

// keySource returns a function that summarizes the accepted keys for the node's status. If there is no keys
// file, it reports the digest "none".
func (c *callers) keySource() commitlog.KeySource {
	started := time.Now()
	return func() commitlog.KeySet {
		if c == nil {
			return commitlog.KeySet{Digest: "none", Age: time.Since(started)}
		}
		table := c.table.current()
		return commitlog.KeySet{Digest: table.digest, Age: time.Since(table.since)}
	}
}

// reload rereads the keys file, if there is one, and reports each change to the given function.
func (c *callers) reload(isPeriodic bool, record func(change string)) {
	if c == nil {
		return
	}
	before := c.table.current()
	hadFailed := c.table.failed.Load()
	c.table.check(isPeriodic)
	if c.table.failed.Load() && !hadFailed {
		// The error itself is not recorded, because it may quote a key.
		record("cannot be loaded completely")
	}
	if after := c.table.current(); after != before {
		for _, change := range after.changesSince(before) {
			record(change)
		}
	}
}

// authenticator returns the function that authenticates clients, or nil if clients need no key. The IAM
// service may be nil.
func (c *callers) authenticator(service *iam.Service) guard.Authenticator {
	if c == nil {
		return nil
	}
	c.iam = service
	return func(ctx context.Context, token, certificate string) (authz.Caller, error) {
		client, err := c.find(ctx, token, certificate)
		if err != nil && c.clock != nil && c.clock.IsOutvoted() {
			// This node's clock is wrong, so the credential may only appear to be expired. Tell the client to
			// try another node.
			return client, errWrongClock
		}
		return client, err
	}
}

var (
	errExpired = &authz.Error{
		Reason:  apierr.KeyExpired,
		Message: "the key, or what the keys file allows the caller, has expired",
		Fix:     `use a new key, or change "expires-at=" in the server's keys file`,
	}
	errWrongClock     = &authz.Error{Reason: apierr.NodeNotReady, Message: clock.ErrWrong.Error(), Fix: "try another node"}
	errBrokenKeysFile = &authz.Error{
		Reason:  apierr.CallerNotAllowed,
		Message: "the server's keys file is broken, and the line for this ID token has changed",
		Fix:     "fix the line that the server's log names",
	}
	errIAMToken = &authz.Error{
		Reason:  guard.ErrWrongKey.Reason,
		Message: "this node has no IAM, so it accepts no IAM token",
		Fix:     `start it with --iam-master-key-file, or send a key; "pemba key create" creates one`,
	}
)

// find implements guard.Authenticator. It identifies the caller by the bearer token, which is a key,
// an IAM token or an ID token. Without a token, it uses the name of the client certificate.
func (c *callers) find(ctx context.Context, token, certificate string) (authz.Caller, error) {
	table := c.table.current()
	var client authz.Caller
	var ok bool
	switch {
	case token != "":
		client, ok = table.verify(token)
		if !ok && strings.HasPrefix(token, "t1.") {
			return c.findByIAMToken(token)
		}
		if !ok {
			var err error
			client, err = c.findByIDToken(ctx, table, token)
			if err != nil {
				return client, err
			}
		}
	case certificate == "" || len(table.certificates) == 0:
		return client, guard.ErrNoKey
	default:
		client = authz.Caller{Name: certificate, Credential: guard.CredentialCertificate}
		client.Privileges, ok = table.certificates[certificate]
		if !ok {
			return client, unlistedCallerError("the certificate", certificate, "cert:"+escapeName(certificate))
		}
	}

	if r := client.Privileges; r != nil && !r.Expires.IsZero() && !c.now().Before(r.Expires) {
		return client, errExpired
	}
	return client, nil
}

// findByIAMToken returns the caller for an IAM token, with the scopes of the token's service account.
//
// It reports a rejected token as a rejected key, for example with the reason InvalidKey. A service that calls
// Authorize sends two IAM tokens, its own and its user's. The distinct reason tells the service which of them
// was rejected.
func (c *callers) findByIAMToken(token string) (authz.Caller, error) {
	if c.isEdge {
		return authz.Caller{}, authz.NotServedByEdge("an edge cannot verify IAM tokens")
	}
	if c.iam == nil {
		return authz.Caller{}, errIAMToken
	}
	account, privileges, err := c.iam.TokenPrivileges(token)
	if e, ok := errors.AsType[*authz.Error](err); ok && e.Code() == apierr.CodeUnauthenticated {
		reason := apierr.InvalidKey
		if e.Reason == apierr.IAMTokenExpired {
			reason = apierr.KeyExpired
		}
		return authz.Caller{}, &authz.Error{Reason: reason, Message: "the IAM token cannot be used in place of a key: " + e.Message, Fix: e.Fix}
	}
	if err != nil {
		return authz.Caller{}, err
	}
	return authz.Caller{Name: account.AuditName(), Credential: guard.CredentialIAMToken, Expires: time.Unix(account.ExpiresAt, 0), Privileges: privileges}, nil
}

// findByIDToken verifies an ID token and returns its caller. The caller's privileges come from the first
// matching line of the keys file. ID tokens are recognized by the prefix "ey", which is how a base64-encoded
// JSON object begins.
func (c *callers) findByIDToken(ctx context.Context, table *callerTable, token string) (authz.Caller, error) {
	if c.tokens == nil || !strings.HasPrefix(token, "ey") {
		return authz.Caller{}, guard.ErrWrongKey
	}
	claims, err := c.tokens.verify(ctx, token)
	if err != nil {
		return authz.Caller{}, err
	}

	prefix, name := c.tokens.config.callerName(claims)
	if len(name) > maxSubject || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return authz.Caller{}, invalidIDToken(errors.New("its subject or name is not a text of up to 255 printable characters"))
	}
	client := authz.Caller{Name: prefix + name, Credential: guard.CredentialIDToken, Expires: claims.Expiry}

	// Stop at the first matching line even if it rejects the token, because a later line might allow more.
	var line callerLine
	var unverified error
	for _, l := range table.claims {
		if value, err := claims.Lookup(l.name); hasClaim(l.name, value, l.value) {
			line = l
			unverified = err
			break
		}
	}

	// Normally the token must have been issued to an accepted OAuth client. Make an exception if the matching
	// line selects the token by its client, as in "oidc:azp=ci".
	if err := claims.CheckClient(c.tokens.clients); err != nil && line.name != claims.ClientClaim() {
		rejected := invalidIDToken(errors.Unwrap(err))
		rejected.Fix = "get one for an accepted client, or add this client to the server's --oidc-client-ids"
		return client, rejected
	}

	switch {
	case line.isRejected:
		return client, errBrokenKeysFile
	case unverified != nil:
		return client, invalidIDToken(errors.Unwrap(unverified))
	case line.privileges == nil:
		return client, unlistedCallerError("the ID token of", name, "oidc:CLAIM=VALUE")
	}
	client.Privileges = line.privileges
	return client, nil
}

// maxSubject is the maximum length of an ID token's subject (OpenID Connect Core 1.0, section 2).
const maxSubject = 255

// hasClaim reports whether claim equals value or is a list that contains value. The claims named scope and
// scp may also be space-separated lists (RFC 6749, section 3.3).
func hasClaim(name string, claim any, value string) bool {
	if text, ok := claim.(string); ok && (name == "scope" || name == "scp") {
		return text == value || slices.Contains(strings.Split(text, " "), value)
	}
	if list, ok := claim.([]any); ok {
		return slices.Contains(list, any(value))
	}
	return claim == any(value)
}

// unlistedCallerError returns the error for a caller that matches no line in the keys file. The first two
// arguments give the kind and the name of the caller's credential. The third is the start of the line that
// the operator should add.
func unlistedCallerError(what, name, line string) *authz.Error {
	return &authz.Error{
		Reason:  apierr.CallerNotAllowed,
		Message: fmt.Sprintf("no line of the server's keys file is for %s %q", what, name),
		Fix:     fmt.Sprintf("add a line %q to the file, or send a key", line+" scopes=..."),
	}
}
