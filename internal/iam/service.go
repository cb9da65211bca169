package iam

import (
	"context"
	"hash/maphash"
	"log/slog"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/oidc"
)

// Tenant is the reserved tenant that stores all IAM data. Only this package writes
// it.
const Tenant = "_iam"

// Config configures a Service.
type Config struct {
	// Service is the authorization service that stores and evaluates everything.
	// Required.
	Service *authz.Service

	// Master seals replicated secrets. It must be the same on every node. Required.
	Master *credential.MasterKey

	// Old is the previous master key during its replacement: the node can unseal
	// secrets under either key. nil = none.
	Old *credential.MasterKey

	// Audiences are accepted as the audience of token assertions, in addition to the
	// vendor's, which is built into its SDKs.
	Audiences []string

	// Issuers verifies ID tokens of people and workloads. nil = oidc.New(oidc.Config{}).
	Issuers *oidc.Verifier

	// Strict allows subjects to grant only roles whose permissions they hold
	// themselves.
	Strict bool

	// CountKeys makes CredentialCounts distinguish keys of service accounts.
	CountKeys bool

	// OldestCatalogue returns the lowest number of a built-in role catalogue
	// (catalogue.Number) among all nodes of the cluster, 0 if a node does not tell it.
	// nil = this node is the only one.
	OldestCatalogue func(context.Context) int

	// Log receives details that clients must not see. nil = slog.Default().
	Log *slog.Logger
}

// Service is the IAM of one node. It is safe for concurrent use.
type Service struct {
	tenant *authz.ReservedTenant
	config Config
	tokens *credential.Tokens

	ring       atomic.Pointer[keyring]
	data       atomic.Pointer[dataKey]
	catalogue  atomic.Pointer[cachedCatalogue]
	callers    callerCache
	uses       lastUses
	names      atomic.Pointer[schemaNames]
	operations operationLimit

	revocations revocationLimit
	redemptions redemptionLimits
	signInLog   authz.Rights // limits how often anonymous callers make ConsoleSignIn log

	credentials credentialCounts
	keyGenSlot  chan struct{} // semaphore: one RSA key at a time, because it takes seconds of CPU
	trailSlot   chan struct{} // semaphore; see readTrail
}

// maxCachedTokens is the number of verified tokens in the cache.
const maxCachedTokens = 1 << 16

// New returns the IAM of a node. Call it once per authorization service.
func New(c Config) *Service {
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.Issuers == nil {
		c.Issuers = oidc.New(oidc.Config{})
	}
	s := &Service{config: c, tokens: credential.NewTokens(maxCachedTokens), keyGenSlot: make(chan struct{}, 1), trailSlot: make(chan struct{}, 1)}
	s.operations.set(maxOperationBytes)
	s.revocations = revocationLimit{ofSubject: maxSubjectRevocations, ofOrganization: maxOrganizationRevocations, counts: map[string]int{}}
	s.signInLog.Rate = authz.NewLimit(1)
	s.callers.seed = maphash.MakeSeed()
	s.credentials.byKey, s.credentials.keys = c.CountKeys, map[string]*keyCounts{}
	s.credentials.other.account, s.credentials.other.key = furtherKeys, furtherKeys
	s.tenant = c.Service.ReservedTenant(Tenant, s.schema)
	return s
}

// Call holds what all requests have in common.
type Call struct {
	Token       string // IAM token, "" = anonymous
	UserToken   string // IAM token of the user for whom a service registers a resource, "" = none
	AccessToken string // of the identity provider, for Exchange to read UserInfo with; "" = none
	Address     string
	UserAgent   string
	RequestID   string
	Idempotency string   // idempotency key, "" = none
	Request     [32]byte // digest of the method and its request; set if Idempotency is
	Consistency authz.Consistency

	// Method and Parameters describe the request for the audit trail: the method of the API,
	// and its encoded request without secrets, at most 4 KiB. Parameters is called only for
	// changes; nil = none.
	Method     string
	Parameters func() []byte

	// Stale makes reads use Consistency. Otherwise they are linearizable.
	Stale bool

	isCounted bool   // its authentication; see callerOfCall
	kind      string // of the change that is being made, "" = none
	audience  string // of Exchange

	codeVerifier string // of Redeem; "" = not a sign-in to the console

	// Seen is set by the Service: a consistency token of the view that was read, or
	// of the first view with the change.
	Seen string
}

func (c *Call) consistency() authz.Consistency {
	if c.Stale {
		return c.Consistency
	}
	return authz.Consistency{Mode: authz.Latest}
}

// view returns the view that a call requests. The IAM must be initialized.
func (s *Service) view(ctx context.Context, c authz.Consistency) (*authz.ReservedView, error) {
	v, err := s.tenant.View(ctx, c)
	if err != nil {
		return nil, orNotInitialized(err)
	}
	if !v.HasSchema() {
		return nil, notInitialized()
	}
	return &v, nil
}

func notInitialized() *Error {
	return newError(apierr.IAMNotInitialized, "the IAM is not initialized", "run \"pemba iam init\" once")
}
