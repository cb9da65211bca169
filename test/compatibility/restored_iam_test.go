package compatibility

import (
	"errors"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
)

var atLatest = authz.Consistency{Mode: authz.Latest}

// newToken exchanges the authorized key of a service account for an IAM token.
func (r restored) newToken(account string) (string, error) {
	key := credential.KeyFile{ID: r.fact("key " + account), ServiceAccountID: r.fact("account " + account), PrivateKey: r.fact("private key")}
	token, _, err := r.iam.CreateToken(r.t.Context(), &iam.Call{}, harness.Must(key.Assertion(r.now(), credential.VendorAudience)))
	return token, err
}

func (r restored) owner() *iam.Call { return &iam.Call{Token: harness.Must(r.newToken("owner"))} }

// useAccessKey authenticates a request that is signed with an access key.
func (r restored) useAccessKey(name, sessionToken string) error {
	now := r.now().UTC()
	day := now.Format("20060102")
	s := &iam.Signature{AccessKeyID: r.fact("access key " + name), SessionToken: sessionToken, SignedAt: now.Unix(), Region: "region", Service: "s3"}
	s.StringToSign = "AWS4-HMAC-SHA256\n" + now.Format("20060102T150405Z") + "\n" + day + "/region/s3/aws4_request\n" + strings.Repeat("0", 64)
	s.Signature = credential.SignV4(r.fact("access secret "+name), day, s.Region, s.Service, s.StringToSign)
	_, err := r.iam.AuthenticateSignature(r.t.Context(), s, atLatest)
	return err
}

// exchange exchanges an ID token, and fails the test unless that has the wanted outcome.
func (r restored) exchange(audience, idToken string, wantAccepted bool) *iam.Session {
	r.t.Helper()
	session, err := r.iam.Exchange(r.t.Context(), &iam.Call{}, audience, r.fact("ID token "+idToken))
	_, isRejected := errors.AsType[*iam.IDTokenError](err)
	if (wantAccepted && err != nil) || (!wantAccepted && !isRejected) {
		r.t.Fatalf("ID token %q for the audience %q: got the error %v, want accepted = %t", idToken, audience, err, wantAccepted)
	}
	return session
}

// canRead reports whether the subject of the request may read a folder.
func (r restored) canRead(request iam.AuthorizeRequest, folder string) bool {
	r.t.Helper()
	request.Permission = "resource-manager.folders.get"
	request.Path = []iam.Resource{{Kind: iam.FolderKind, ID: r.fact(folder)}}
	request.Consistency = atLatest
	return harness.Must(r.iam.Authorize(r.t.Context(), &request)).Allowed
}

// Each of these accounts was given one credential of each type. All credentials of the account "stripped"
// were then deleted.
func (r restored) testCredentials() {
	ctx := r.t.Context()
	for account, want := range map[string]struct{ key, apiKey, accessKey apierr.Reason }{
		"valid":     {accepted, accepted, accepted},
		"suspended": {apierr.AccountNotActive + "/account_suspended", apierr.AccountNotActive + "/account_suspended", apierr.AccountNotActive + "/account_suspended"},
		"expired":   {apierr.AccountNotActive + "/account_expired", apierr.AccountNotActive + "/account_expired", apierr.AccountNotActive + "/account_expired"},
		"deleted":   {apierr.InvalidCredentials + "/invalid_assertion", apierr.InvalidCredentials + "/invalid_api_key", apierr.SignatureMismatch},
		"stripped":  {apierr.InvalidCredentials + "/invalid_assertion", apierr.InvalidCredentials + "/invalid_api_key", apierr.SignatureMismatch},
	} {
		_, err := r.newToken(account)
		r.wantReason("authorized key of "+account, err, want.key)
		_, err = r.iam.AuthenticateAPIKey(ctx, r.fact("API key "+account), atLatest)
		r.wantReason("API key of "+account, err, want.apiKey)
		r.wantReason("access key of "+account, r.useAccessKey(account, ""), want.accessKey)
		if account != "deleted" {
			r.exchange(r.fact("account "+account), "workload", account == "valid")
		}
	}
	_, err := r.iam.AuthenticateAPIKey(ctx, r.fact("API key past its expiry"), atLatest)
	r.wantReason("expired API key", err, apierr.APIKeyExpired)
	r.exchange(r.fact("account valid"), "disabled workload", false)
}

// A restore invalidates all earlier tokens and logins, whether or not they were revoked. Only newly issued
// tokens can therefore show that valid tokens are accepted.
func (r restored) testEndedTokens() {
	ctx := r.t.Context()
	// The token "impersonated" and the ephemeral key were made with the token "revoked".
	for _, name := range []string{"valid", "revoked", "impersonated", "suspended"} {
		_, err := r.iam.Authenticate(ctx, r.fact("token "+name), atLatest)
		r.wantReason("token "+name, err, apierr.InvalidIAMToken)
	}
	r.wantReason("ephemeral key", r.useAccessKey("ephemeral", r.fact("session token ephemeral")), apierr.SignatureMismatch)
	for user, want := range map[string]apierr.Reason{
		"valid": apierr.IAMTokenRevoked + "/login", "suspended": apierr.IAMTokenRevoked + "/login", "deleted": apierr.IAMTokenRevoked + "/login",
		"left":       apierr.IAMTokenRevoked + "/login",
		"signed-out": apierr.InvalidCredentials + "/invalid_refresh_token",
	} {
		_, err := r.iam.Refresh(ctx, &iam.Call{}, r.fact("refresh token "+user))
		r.wantReason("refresh token of "+user, err, want)
	}

	token := harness.Must(r.newToken("valid"))
	_, privileges, err := r.iam.TokenPrivileges(token)
	r.wantReason("new token of an account with scopes", err, accepted)
	r.wantEqual("token reaches its tenant, but not the IAM", err == nil && privileges.MayUse("shop") && !privileges.MayUse(iam.Tenant), true)
	_, err = r.iam.RevokeToken(ctx, &iam.Call{}, token)
	r.wantReason("revocation of a new token", err, accepted)
	_, err = r.iam.Authenticate(ctx, token, atLatest)
	r.wantReason("new token after its revocation", err, apierr.IAMTokenRevoked+"/iam_token")
}

func (r restored) testBindings() {
	for account, want := range map[string]bool{
		"valid": true, "unbound": false,
		// Both have a binding with an expiry.
		"temporary": true, "lapsed": false,
		"member": true, "former-member": false,
		// Both have a custom role, which has gained or lost the permission.
		"custom": true, "narrowed": false,
	} {
		who := iam.Subject{Type: iam.ServiceAccount, ID: r.fact("account " + account)}
		r.wantEqual("access of "+account, r.canRead(iam.AuthorizeRequest{Subject: who}, "folder"), want)
	}
}

func (r restored) testSignIns() {
	federation := r.fact("federation")
	for _, idToken := range []string{"used", "suspended", "deleted"} {
		r.exchange(federation, idToken, false)
	}

	// The logins of this user were revoked, which does not affect a new one. The group mapping gives them access.
	session := r.exchange(federation, "signed-out", true)
	session = harness.Must(r.iam.Refresh(r.t.Context(), &iam.Call{}, session.RefreshToken))
	r.wantEqual("access through a mapped group", r.canRead(iam.AuthorizeRequest{Token: session.Token}, "folder"), true)

	// This user's new ID token lacks the group, so the sign-in ends the membership that the mapping has created.
	valid := iam.AuthorizeRequest{Subject: iam.Subject{Type: iam.FederatedUser, ID: r.fact("user valid")}}
	r.wantEqual("access before leaving a mapped group", r.canRead(valid, "folder"), true)
	r.exchange(federation, "valid", true)
	r.wantEqual("access after leaving a mapped group", r.canRead(valid, "folder"), false)

	// This user account was removed from one of its two organizations.
	left := iam.AuthorizeRequest{Token: r.exchange("", "left", true).Token}
	r.wantEqual("access in the former organization", r.canRead(left, "folder"), false)
	r.wantEqual("access in the other organization", r.canRead(left, "folder other"), true)
}

func (r restored) testResources() {
	ctx, owner := r.t.Context(), r.owner()
	organization, cloud := r.fact("organization"), r.fact("cloud")
	r.wantEqual("organization", harness.Must(r.iam.Organization(ctx, owner, organization)).ID, organization)
	r.wantEqual("organization of the cloud", harness.Must(r.iam.Cloud(ctx, owner, cloud)).OrganizationID, organization)
	r.wantEqual("group", harness.Must(r.iam.Group(ctx, owner, r.fact("group team"))).Name, "team")
	r.wantEqual("key has a last use", harness.Must(r.iam.Key(ctx, owner, r.fact("key valid"))).LastUsedAt != 0, true)
	r.wantEqual("registrars", harness.Must(r.iam.Registrars(ctx, owner)), []iam.Registrar{{Service: "container-registry", AccountID: r.fact("account valid")}})
	repository := harness.Must(r.iam.Resource(ctx, owner, iam.Resource{Kind: "container-registry.repository", ID: "p"}))
	r.wantEqual("account of a registered resource", repository.AccountID, r.fact("account valid"))
	roles, _, err := r.iam.Roles(ctx, owner, iam.RoleFilter{OrganizationID: organization, Name: "custom"}, iam.Page{})
	r.wantReason("list of roles", err, accepted)
	r.wantEqual("number of roles with a name", len(roles), 1)

	publicPEM := harness.Must(r.iam.Key(ctx, owner, r.fact("key owner"))).PublicPEM
	_, err = r.iam.Initialize(ctx, authz.Caller{Name: "test"}, iam.InitializeRequest{PublicPEM: publicPEM})
	r.wantReason("second initialization", err, apierr.IAMAlreadyInitialized)
	_, err = r.iam.CreateAccount(ctx, owner, r.fact("folder"), iam.About{Name: "valid"}, 0)
	r.wantReason("account with a used name", err, apierr.ResourceAlreadyExists)
	_, err = r.iam.CreateFolder(ctx, owner, cloud, iam.About{Name: "third"})
	r.wantReason("folder beyond the quota", err, apierr.QuotaExceeded)
	clouds := harness.Must(r.iam.Quota(ctx, owner, iam.Resource{Kind: iam.OrganizationKind, ID: organization}, "resource-manager.clouds.count"))
	r.wantEqual("number of clouds", clouds.Usage, 1)

	repeated := harness.Must(r.iam.CreateFolder(ctx, &iam.Call{Token: owner.Token, Idempotency: "once"}, cloud, iam.About{Name: "doomed"}))
	r.wantEqual("operation of a repeated call", repeated.ID, r.fact("operation"))
	_, err = r.iam.CreateAccount(ctx, owner, r.fact("folder doomed"), iam.About{Name: "late"}, 0)
	r.wantReason("account in a folder that awaits its deletion", err, apierr.ResourceBeingDeleted)
	r.wantEqual("deletion is canceled", harness.Must(r.iam.CancelOperation(ctx, owner, r.fact("operation deletion"))).Canceled, true)
}
