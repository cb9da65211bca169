package server

import (
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestIDTokens_AreVerifiedAgain(t *testing.T) {
	issuer := oidctest.New(t)
	tokens := newIDTokens(discard, OIDCConfig{Issuer: issuer.URL, Audience: "pemba"}, 0)
	token := issuer.Token(map[string]any{"sub": "ann", "aud": "pemba", "exp": time.Now().Add(time.Hour).Unix()})
	first, err := tokens.verify(t.Context(), token)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := tokens.verify(t.Context(), token); err != nil || again != first {
		t.Errorf("at once: %v", err)
	}
	tokens.emptiedAt = tokens.emptiedAt.Add(-verifyAfter)
	second, err := tokens.verify(t.Context(), token)
	if err != nil || second == first {
		t.Errorf("after a while: not verified, %v", err)
	}
	second.Expiry = time.Now()
	if third, err := tokens.verify(t.Context(), token); err != nil || third == second {
		t.Errorf("after the expiry: not verified, %v", err)
	}
}

// idToken returns a token of ann for the audience pemba, with additional claims.
func idToken(issuer *oidctest.Provider, more map[string]any) string {
	claims := map[string]any{"sub": "ann", "aud": "pemba", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, more)
	return issuer.Token(claims)
}

func TestIDTokens_FollowTheRulesOfTheIAM(t *testing.T) {
	issuer := oidctest.New(t)
	c := dial(t, open(t, Config{OIDC: OIDCConfig{Issuer: issuer.URL, Audience: "pemba", ClientIDs: []string{"cli"}}, KeysFile: writeFile(t,
		"oidc:email=ann@example.com scopes=tenant",
		"oidc:phone_number=+15550100 scopes=tenant",
		"oidc:user.email=ann@example.com scopes=tenant",
		"oidc:azp=ci scopes=write",
		"oidc:client_id=job scopes=write",
		"oidc:groups=staff scopes=read",
		"oidc:realm_access.roles=clerk scopes=check",
		"oidc:kubernetes.io.pod.name=web scopes=watch",
		"oidc:https://example.com/roles=clerk scopes=audit",
		"oidc:scope=a scopes=check",
		"oidc:scp=a scopes=read",
		"oidc:app.scope=a scopes=write",
	)}))

	type claims = map[string]any
	const invalid, unlistedCallerError = "INVALID_ID_TOKEN", "CALLER_NOT_ALLOWED"
	for _, test := range []struct {
		claims claims
		want   string // scope or reason
	}{
		{claims{"email": "ann@example.com", "email_verified": true}, "tenant"},
		{claims{"email": "ann@example.com", "email_verified": false}, invalid},
		{claims{"email": "ann@example.com", "email_verified": "false"}, invalid},
		{claims{"email": []string{"ann@example.com"}}, invalid},
		{claims{"email": "ann@example.com", "groups": "staff"}, invalid},
		{claims{"email": "bob@example.com", "groups": "staff"}, "read"},
		{claims{"phone_number": "+15550100", "phone_number_verified": true}, "tenant"},
		{claims{"phone_number": "+15550100", "email_verified": true}, invalid},
		{claims{"user": claims{"email": "ann@example.com", "email_verified": true}}, "tenant"},
		{claims{"user": claims{"email": "ann@example.com"}, "email_verified": true}, invalid},

		{claims{"groups": "staff", "azp": "pemba"}, "read"},
		{claims{"groups": "staff", "azp": "cli"}, "read"},
		{claims{"groups": "staff", "azp": "shop"}, invalid},
		{claims{"groups": "staff", "azp": 1}, invalid},
		{claims{"groups": "staff", "client_id": "shop"}, invalid},
		{claims{"groups": "staff", "cid": "cli"}, "read"},
		{claims{"groups": "staff", "cid": "shop"}, invalid},
		{claims{"groups": "staff", "appid": "shop"}, invalid},
		{claims{"azp": "shop"}, invalid},
		{claims{"azp": "ci"}, "write"},
		{claims{"client_id": "job"}, "write"},
		{claims{"client_id": "job", "sub": nil}, "write"},
		{claims{"groups": "staff", "client_id": "shop", "sub": nil}, invalid},
		{claims{"groups": "staff", "sub": nil}, invalid},
		{claims{"azp": "shop", "client_id": "job"}, invalid},
		{claims{"azp": "ci", "email": "ann@example.com", "email_verified": true}, invalid},

		{claims{"realm_access": claims{"roles": []string{"x", "clerk"}}}, "check"},
		{claims{"realm_access": "clerk", "roles": "clerk"}, unlistedCallerError},
		{claims{"kubernetes.io": claims{"pod": claims{"name": "web"}}}, "watch"},
		{claims{"https://example.com/roles": []string{"clerk"}}, "audit"},

		{claims{"scope": "a"}, "check"},
		{claims{"scope": "a b"}, "check"},
		{claims{"scp": "b a c"}, "read"},
		{claims{"scp": []string{"b", "a"}}, "read"},
		{claims{"scope": "ab b\ta", "scp": []string{"a b"}}, unlistedCallerError},
		{claims{"groups": "former staff", "app": claims{"scope": "a b"}}, unlistedCallerError},
	} {
		me := c.whoami(idToken(issuer, test.claims))
		got := strings.Join(me.GetScopes(), ",")
		if got == "" {
			got = me.GetName()
		}
		if got != test.want {
			t.Errorf("%v: %s, want %s", test.claims, got, test.want)
		}
	}
}

func TestIDTokens_MayLackAnAudienceOnlyForListedClients(t *testing.T) {
	issuer := oidctest.New(t)
	keys := writeFile(t, "oidc:client_id=job scopes=write", "oidc:sub=ann scopes=read")
	type claims = map[string]any
	for _, isAllowed := range []bool{false, true} {
		c := dial(t, open(t, Config{KeysFile: keys, OIDC: OIDCConfig{
			Issuer: "shop", JWKSURL: issuer.KeySetURL(), Audience: "pemba", ClientIDs: []string{"cli"}, AllowMissingAudience: isAllowed,
		}}))
		for _, test := range []struct {
			claims claims
			want   bool
		}{
			{claims{"aud": "pemba"}, true},
			{claims{"aud": "pemba", "iss": issuer.URL}, false},
			{claims{"client_id": "cli"}, isAllowed},
			{claims{"client_id": "pemba"}, isAllowed},
			{claims{}, false},
			{claims{"client_id": "other"}, false},
			{claims{"client_id": "job"}, false}, // A line of the keys file does not list a client.
			{claims{"client_id": "cli", "aud": "other"}, false},
			{claims{"client_id": "cli", "aud": []string{}}, isAllowed},
			{claims{"client_id": "other", "aud": []string{}}, false},
			{claims{"client_id": "cli", "aud": ""}, false},
		} {
			all := claims{"iss": "shop", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix()}
			maps.Copy(all, test.claims)
			if got := c.whoami(issuer.Token(all)).GetName(); got != map[bool]string{true: "oidc:ann", false: "INVALID_ID_TOKEN"}[test.want] {
				t.Errorf("AllowMissingAudience %v, %v: got %s, want accepted: %v", isAllowed, test.claims, got, test.want)
			}
		}
	}
}

func TestIDTokens_CanHave1000Groups(t *testing.T) {
	issuer := oidctest.New(t)
	var groups []string
	for i := range 1000 {
		groups = append(groups, fmt.Sprintf("%090d", i))
	}
	token := idToken(issuer, map[string]any{"groups": groups})
	c := dial(t, open(t, Config{OIDC: OIDCConfig{Issuer: issuer.URL, Audience: "pemba"}, KeysFile: writeFile(t, "oidc:groups="+groups[999]+" scopes=check")}))
	if name := c.whoami(token).GetName(); name != "oidc:ann" {
		t.Errorf("gRPC: %q", name)
	}
	r, err := http.NewRequest(http.MethodPost, "http://"+c.conn.Target()+"/pemba.v1.CallerService/WhoAmI", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	// Over HTTP, a long token requires a Go version that limits the number of headers.
	want := http.StatusRequestHeaderFieldsTooLarge
	if _, ok := reflect.TypeFor[http.Server]().FieldByName("MaxHeaderValueCount"); ok {
		want = http.StatusOK
	}
	if reply.StatusCode != want {
		t.Errorf("HTTP: got %s, want %d", reply.Status, want)
	}
	if _, err := healthpb.NewHealthClient(c.conn).Check(c.as(token), &healthpb.HealthCheckRequest{}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("long headers without authentication: %v", err)
	}
}

// The first call has to wait for the keys. All of its headers count against the limit, not only its token.
func TestIDTokens_ThatWaitForKeysHaveAMemoryLimit(t *testing.T) {
	issuer := oidctest.New(t)
	config := OIDCConfig{Issuer: issuer.URL, Audience: "pemba"}

	for padding, want := range map[int]codes.Code{0: codes.OK, 100 << 10: codes.Unavailable} {
		s := open(t, Config{OIDC: config, KeysFile: writeFile(t, "oidc:sub=ann scopes=check")})
		s.callers.tokens = newIDTokens(discard, config, 256<<10)
		c := dial(t, s)

		ctx := metadata.AppendToOutgoingContext(c.as(idToken(issuer, nil)), "padding", strings.Repeat("x", padding))
		if _, err := pb.NewCallerServiceClient(c.conn).WhoAmI(ctx, &pb.WhoAmIRequest{}); status.Code(err) != want {
			t.Errorf("with a header of %d bytes: got %v, want %v", padding, err, want)
		}
	}
}
