package iam

import (
	"context"
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/iam/credential"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// A forger builds JWT assertions by hand, so that tests can make them invalid in ways that no library
// would allow.
type forger struct {
	header, claims map[string]any
	private        *rsa.PrivateKey
	publicPEM      string
}

// forger returns a forger whose assertion is valid for key until the test modifies it.
func (s *stage) forger(t *testing.T, key *credential.KeyFile) *forger {
	t.Helper()
	private, public := sharedKey()
	block, _ := pem.Decode([]byte(private))
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now().Unix()
	return &forger{
		header:  map[string]any{"typ": "JWT", "alg": "PS256", "kid": key.ID},
		claims:  map[string]any{"iss": key.ServiceAccountID, "aud": audience, "iat": now, "exp": now + 3600},
		private: parsed.(*rsa.PrivateKey), publicPEM: public,
	}
}

// sign encodes the assertion and signs it with the algorithm that its header names.
func (f *forger) sign(t *testing.T) string {
	t.Helper()
	part := func(v any) string {
		data, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return base64.RawURLEncoding.EncodeToString(data)
	}
	text := part(f.header) + "." + part(f.claims)
	sum := sha256.Sum256([]byte(text))
	var signature []byte
	var err error
	switch f.header["alg"] {
	case "PS256":
		signature, err = rsa.SignPSS(rand.Reader, f.private, crypto.SHA256, sum[:], &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash})
	case "RS256":
		signature, err = rsa.SignPKCS1v15(rand.Reader, f.private, crypto.SHA256, sum[:])
	case "HS256":
		h := hmac.New(sha256.New, []byte(f.publicPEM))
		h.Write([]byte(text))
		signature = h.Sum(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return text + "." + base64.RawURLEncoding.EncodeToString(signature)
}

func (s *stage) exchange(t *testing.T, jwt string) error {
	t.Helper()
	return errorOf(s.tokens.Create(deadline(t), &iamv1.CreateIamTokenRequest{Identity: &iamv1.CreateIamTokenRequest_Jwt{Jwt: jwt}}))
}

func TestEscalation_ByAssertions(t *testing.T) {
	w := openStage(t, false)
	key := w.newKey(t, w.robot)
	stranger, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now().Unix()
	for name, c := range map[string]struct {
		forge func(f *forger)
		field string
	}{
		"the key of another account":     {func(f *forger) { f.claims["iss"] = w.AccountID }, "iss"},
		"another account's key id":       {func(f *forger) { f.header["kid"] = w.KeyID }, "iss"},
		"a key that is none":             {func(f *forger) { f.header["kid"] = "ajk0" }, "kid"},
		"no key":                         {func(f *forger) { delete(f.header, "kid") }, "kid"},
		"a key by a path":                {func(f *forger) { f.header["kid"] = "../key/" + key.ID }, "kid"},
		"another private half":           {func(f *forger) { f.private = stranger }, "signature"},
		"expired":                        {func(f *forger) { f.claims["iat"], f.claims["exp"] = now-3700, now-100 }, "exp"},
		"of the future":                  {func(f *forger) { f.claims["iat"], f.claims["exp"] = now+600, now+1200 }, "iat"},
		"for more than an hour":          {func(f *forger) { f.claims["exp"] = now + 3700 }, "exp"},
		"without an end":                 {func(f *forger) { delete(f.claims, "exp") }, "exp"},
		"for ever":                       {func(f *forger) { f.claims["exp"] = 1e300 }, "jwt"},
		"algorithm none":                 {func(f *forger) { f.header["alg"] = "none" }, "alg"},
		"algorithm NONE":                 {func(f *forger) { f.header["alg"] = "NONE" }, "alg"},
		"no algorithm":                   {func(f *forger) { delete(f.header, "alg") }, "alg"},
		"algorithm RS256":                {func(f *forger) { f.header["alg"] = "RS256" }, "alg"},
		"HS256 with the public key":      {func(f *forger) { f.header["alg"] = "HS256" }, "alg"},
		"for another service":            {func(f *forger) { f.claims["aud"] = "https://other.example/tokens" }, "aud"},
		"for nobody":                     {func(f *forger) { f.claims["aud"] = []string{} }, "aud"},
		"critical extension":             {func(f *forger) { f.header["crit"] = []string{"b64"} }, "crit"},
		"an issuer that is a federation": {func(f *forger) { f.claims["iss"] = "" }, "iss"},
	} {
		f := w.forger(t, key)
		if err := w.exchange(t, f.sign(t)); err != nil {
			t.Fatal("as it should be:", err)
		}
		c.forge(f)
		err := w.exchange(t, f.sign(t))
		info := detail[*errdetails.ErrorInfo](status.Convert(err))
		if codeOf(err) != "Unauthenticated" || reasonOf(status.Convert(err)) != "INVALID_CREDENTIALS/invalid_assertion" || info.GetMetadata()["field"] != c.field {
			t.Errorf("%s: %v %v, want %s", name, err, info, c.field)
		}
	}
}

// whoami makes a call that every authenticated caller is allowed to make, and returns its error.
func (s *stage) whoami(ctx context.Context) error {
	return errorOf(s.roles.Get(ctx, &iamv1.GetRoleRequest{RoleId: "viewer"}))
}

func TestEscalation_ByTokens(t *testing.T) {
	w := openStage(t, false)
	token := w.token(t, w.newKey(t, w.robot))
	if err := w.whoami(w.as(t, token)); err != nil {
		t.Fatal(err)
	}
	// Change one character at a time, in the claims and in the signature.
	for i := 3; i < len(token); i += 7 {
		if i == len(token)-1 {
			// Two bits of this base64 character are unused, so changing it may have no effect.
			continue
		}
		forged := []byte(token)
		forged[i] = "AB"[map[bool]int{true: 1}[forged[i] == 'A']]
		if err := w.whoami(w.as(t, string(forged))); codeOf(err) != "Unauthenticated" {
			t.Errorf("letter %d: got %v, want Unauthenticated", i, err)
		}
	}
	// Sign tokens with a key that the server does not know, once with the key's ID and once without.
	foreign := credential.NewSigningKey()
	at := time.Now().Unix()
	signed := foreign.Sign(&credential.Claims{ID: "t", SubjectType: "serviceAccount", SubjectID: w.AccountID, IssuedAt: at, ExpiresAt: at + 3600})
	rejected(t, w.whoami(w.as(t, signed)), "Unauthenticated INVALID_IAM_TOKEN")
	other := openStage(t, false)
	rejected(t, w.whoami(w.as(t, other.token(t, other.key))), "Unauthenticated INVALID_IAM_TOKEN")
	for _, none := range []string{"t1.", "t1..", serviceKey, strings.Repeat("t", 5000), "", "null"} {
		if code := codeOf(w.whoami(w.as(t, none))); code != "Unauthenticated" {
			t.Errorf("%.10q: got %s, want Unauthenticated", none, code)
		}
	}
	harness.Must(w.tokens.Revoke(deadline(t), &iamv1.RevokeIamTokenRequest{IamToken: token}))
	rejected(t, w.whoami(w.as(t, token)), "Unauthenticated IAM_TOKEN_REVOKED/iam_token")
	failed(t, errorOf(w.access.Authenticate(w.service, &pb.AuthenticateRequest{IamToken: token, Consistency: latestView()})),
		"Unauthenticated IAM_TOKEN_REVOKED/iam_token")
}

// An invalidation is a test case: a caller with a valid token, and the action that invalidates the token.
type invalidation struct {
	name string
	end  func(t *testing.T, id string, key *credential.KeyFile)
	want string
}

func TestEscalation_ByFormerlyValidTokens(t *testing.T) {
	w := openStage(t, false)
	for _, c := range []invalidation{
		{"suspended", func(t *testing.T, id string, _ *credential.KeyFile) {
			harness.Must(w.accounts.Suspend(w.ctx, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: id}))
		}, "ACCOUNT_NOT_ACTIVE/account_suspended"},
		{"deleted", func(t *testing.T, id string, _ *credential.KeyFile) {
			harness.Must(w.accounts.Delete(w.ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: id}))
		}, "ACCOUNT_NOT_ACTIVE/account_deleted"},
		{"key deleted", func(t *testing.T, _ string, key *credential.KeyFile) {
			harness.Must(w.keys.Delete(w.ctx, &iamv1.DeleteKeyRequest{KeyId: key.ID}))
		}, "IAM_TOKEN_REVOKED/key"},
		{"expired account", func(t *testing.T, id string, _ *credential.KeyFile) {
			harness.Must(w.accounts.Update(w.ctx, &iamv1.UpdateServiceAccountRequest{
				ServiceAccountId: id, ExpiresAt: timestamppb.New(time.Now().Add(time.Hour)), UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"expires_at"}},
			}))
			w.ahead.Store(int64(2 * time.Hour))
		}, "ACCOUNT_NOT_ACTIVE/account_expired"},
		{"expired token", func(*testing.T, string, *credential.KeyFile) { w.ahead.Store(int64(13 * time.Hour)) }, "IAM_TOKEN_EXPIRED"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w.ahead.Store(0)
			op := harness.Must(w.accounts.Create(w.ctx, &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: strings.ReplaceAll(c.name, " ", "-")}))
			id := response[*iamv1.ServiceAccount](t, op).GetId()
			key := w.newKey(t, id)
			token := w.token(t, key)
			request := &pb.AuthorizeRequest{Identity: &pb.AuthorizeRequest_IamToken{IamToken: token}, Permission: "viewer", ResourcePath: []*pb.Resource{w.folder()}}
			// The second call finds the caller in the cache.
			for range 2 {
				if err := w.whoami(w.as(t, token)); err != nil {
					t.Fatal(err)
				}
				harness.Must(w.access.Authorize(w.service, request))
			}
			c.end(t, id, key)
			rejected(t, w.whoami(w.as(t, token)), "Unauthenticated "+c.want)
			failed(t, errorOf(w.access.Authorize(w.service, request)), "Unauthenticated "+c.want)
			if c.want == "IAM_TOKEN_EXPIRED" {
				return
			}
			if err := w.exchange(t, harness.Must(key.Assertion(time.Now().Add(time.Duration(w.ahead.Load())), audience))); codeOf(err) != "Unauthenticated" {
				t.Errorf("a new token: got %v, want Unauthenticated", err)
			}
		})
	}
}

func TestEscalation_ByImpersonation(t *testing.T) {
	w := openStage(t, false)
	id, ctx := w.accountWith(t, "creator", roleGrant{"iam.serviceAccounts.tokenCreator", w.folder()})
	third, _ := w.accountWith(t, "third")
	harness.Must(w.bind(w.ctx, accountResource(third), plusBinding("iam.serviceAccounts.tokenCreator", "serviceAccount", w.robot)))
	impersonate := func(ctx context.Context, id string) (*iamv1.CreateIamTokenResponse, error) {
		return w.tokens.CreateForServiceAccount(ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: id})
	}
	// The same call succeeds if the account makes it without impersonation.
	harness.Must(impersonate(w.robotContext, third))
	asRobot := w.as(t, harness.Must(impersonate(ctx, w.robot)).GetIamToken())
	if err := w.whoami(asRobot); err != nil {
		t.Fatal(err)
	}
	rejected(t, errorOf(impersonate(asRobot, third)), "PermissionDenied DELEGATION_NOT_ALLOWED/impersonation_chain")
	rejected(t, errorOf(impersonate(asRobot, w.robot)), "PermissionDenied PERMISSION_DENIED")
	harness.Must(w.accounts.Suspend(w.ctx, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: id}))
	// Suspending the impersonator invalidates the token too.
	rejected(t, w.whoami(asRobot), "Unauthenticated ACCOUNT_NOT_ACTIVE/account_suspended")
	harness.Must(w.accounts.Reactivate(w.ctx, &iamv1.ReactivateServiceAccountRequest{ServiceAccountId: id}))
	if err := w.whoami(asRobot); err != nil {
		t.Fatal(err)
	}
	harness.Must(w.accounts.Delete(w.ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: id}))
	rejected(t, w.whoami(asRobot), "Unauthenticated ACCOUNT_NOT_ACTIVE/account_deleted")
}

// Reusing another caller's idempotency key must not return that caller's result.
func TestEscalation_ByIdempotencyKeys(t *testing.T) {
	w := openStage(t, false)
	r := &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: "once"}
	first := harness.Must(w.accounts.Create(withIdempotencyKey(w.ctx), r))
	if again := harness.Must(w.accounts.Create(withIdempotencyKey(w.ctx), r)); again.GetId() != first.GetId() {
		t.Fatal("it is made twice")
	}
	_, err := w.accounts.Create(withIdempotencyKey(w.robotContext), r)
	wantDenied(t, err, "iam.serviceAccounts.create", w.folder())
	_, err = w.accounts.Create(withIdempotencyKey(deadline(t)), r)
	rejected(t, err, "Unauthenticated MISSING_IAM_TOKEN")
	_, err = w.folders.Create(withIdempotencyKey(w.ctx), &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "once"})
	rejected(t, err, "InvalidArgument IDEMPOTENCY_KEY_REUSED")
}

// withIdempotencyKey returns ctx with a fixed idempotency key.
func withIdempotencyKey(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, idempotencyHeader, "0f0d5c57-7e1f-4a53-9a8e-8a4a8c4a1c11")
}
