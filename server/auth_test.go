package server

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/internal/system"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testcerts"
)

// whoami calls WhoAmI and returns the response. If the call fails, the name in the result is the
// error's reason.
func (c client) whoami(token string) *pembav1.WhoAmIResponse {
	me, err := pembav1.NewCallerServiceClient(c.conn).WhoAmI(c.as(token), &pembav1.WhoAmIRequest{})
	if err != nil {
		return &pembav1.WhoAmIResponse{Name: infoOf(err).GetReason()}
	}
	return me
}

func (c client) expect(who, token string, want *pembav1.WhoAmIResponse) {
	c.t.Helper()
	if diff := cmp.Diff(want, c.whoami(token), protocmp.Transform()); diff != "" {
		c.t.Errorf("%s: %s", who, diff)
	}
}

func writeFile(t testing.TB, lines ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	harness.WriteFile(t, file, strings.Join(lines, "\n"))
	return file
}

func TestCallers_WithCertificates(t *testing.T) {
	ca := testcerts.New(t)
	cert, key := ca.Issue("server", 2)
	pem, err := os.ReadFile(ca.File)
	if err != nil {
		t.Fatal(err)
	}
	pool, err := system.ParseCAs(pem, ca.File)
	if err != nil {
		t.Fatal(err)
	}
	app, line, err := NewKey("app", "scopes=write")
	if err != nil {
		t.Fatal(err)
	}
	all := authz.AllScopes.Names()
	// expires is the expiry of the certificate that was issued last.
	var expires *timestamppb.Timestamp
	with := func(keysFile, name string) client {
		t.Helper()
		shown, err := tls.LoadX509KeyPair(ca.Issue(name, 3))
		if err != nil {
			t.Fatal(err)
		}
		expires = timestamppb.New(shown.Leaf.NotAfter)
		s := open(t, Config{TLSCert: cert, TLSKey: key, TLSClientCA: ca.File, KeysFile: keysFile})
		return dial(t, s, grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: pool, Certificates: []tls.Certificate{shown}})))
	}
	c := with("", "billing")
	c.expect("a certificate without a keys file", "", &pembav1.WhoAmIResponse{Name: "billing", CredentialType: pembav1.WhoAmIResponse_CREDENTIAL_TYPE_CERTIFICATE,
		Scopes: all, ExpireTime: expires})
	with(writeFile(t, line), "billing").expect("a certificate without a line of this kind", "", &pembav1.WhoAmIResponse{Name: "MISSING_KEY"})
	file := writeFile(t, line, "cert:billing scopes=check tenants=billing")
	c = with(file, "billing")
	c.expect("a certificate with a line", "",
		&pembav1.WhoAmIResponse{Name: "billing", CredentialType: pembav1.WhoAmIResponse_CREDENTIAL_TYPE_CERTIFICATE,
			Scopes: []string{"check"}, Tenants: []string{"billing"}, ExpireTime: expires})
	c.expect("a certificate and a key", app, &pembav1.WhoAmIResponse{Name: "app", CredentialType: pembav1.WhoAmIResponse_CREDENTIAL_TYPE_KEY,
		Scopes: []string{"write"}})
	c.expect("a certificate and a wrong key", "pk1_x", &pembav1.WhoAmIResponse{Name: "INVALID_KEY"})
	with(file, "search").expect("another certificate", "", &pembav1.WhoAmIResponse{Name: "CALLER_NOT_ALLOWED"})
}

func TestCallers_WithIDTokens(t *testing.T) {
	issuer, other := oidctest.New(t), oidctest.New(t)
	_, line, err := NewKey("app")
	if err != nil {
		t.Fatal(err)
	}

	end := time.Now().Add(time.Hour).Truncate(time.Second).UTC()
	tokenEnd := end.Add(time.Hour)
	c := dial(t, open(t, Config{OIDC: OIDCConfig{Issuer: issuer.URL, Audience: "pemba"}, KeysFile: writeFile(t, line,
		"oidc:sub=eve scopes=check expires-at=2020-01-01",
		"oidc:groups=platform scopes=all tenants=shop-* rate-limit=100 expires-at="+end.Format(time.RFC3339),
		"oidc:groups=support scopes=read",
		"oidc:email=ann@example.com scopes=audit expires-at=2100-01-01", // after the token
	)}))

	claims := func(more map[string]any) map[string]any {
		all := map[string]any{"sub": "ann", "aud": "pemba", "exp": tokenEnd.Unix()}
		for name, value := range more {
			all[name] = value
			if value == nil {
				delete(all, name)
			}
		}
		return all
	}
	name := func(reason string) *pembav1.WhoAmIResponse { return &pembav1.WhoAmIResponse{Name: reason} }
	platform := map[string]any{"groups": []string{"support", "platform"}, "email": "ann@example.com"}

	c.expect("the first line that matches", issuer.Token(claims(platform)), &pembav1.WhoAmIResponse{
		Name: "oidc:ann", CredentialType: pembav1.WhoAmIResponse_CREDENTIAL_TYPE_ID_TOKEN,
		Scopes: []string{"check", "read", "write", "schema", "watch", "tenant", "audit"}, Tenants: []string{"shop-*"},
		MaxRequestsPerSecond: 100, ExpireTime: timestamppb.New(end),
	})
	c.expect("a claim with one text", issuer.Token(claims(map[string]any{"email": "ann@example.com", "email_verified": true})),
		&pembav1.WhoAmIResponse{Name: "oidc:ann", CredentialType: pembav1.WhoAmIResponse_CREDENTIAL_TYPE_ID_TOKEN,
			Scopes: []string{"audit"}, ExpireTime: timestamppb.New(tokenEnd)})
	c.expect("no line", issuer.Token(claims(map[string]any{"groups": []string{"platform2", "Platform"}})), name("CALLER_NOT_ALLOWED"))
	c.expect("an expired line", issuer.Token(claims(map[string]any{"sub": "eve"})), name("KEY_EXPIRED"))

	for what, change := range map[string]map[string]any{
		"another audience": {"aud": "search"}, "no audience": {"aud": nil}, "no expiry": {"exp": nil}, "no subject": {"sub": nil},
		"a long subject": {"sub": strings.Repeat("x", 256)}, "a subject with a line break": {"sub": "ann\nroot"},
		"an expired token": {"exp": time.Now().Add(-time.Hour).Unix()}, "another issuer's name": {"iss": other.URL}, "no issuer": {"iss": nil},
	} {
		given := claims(platform)
		for name, value := range change {
			given[name] = value
			if value == nil {
				delete(given, name)
			}
		}
		if what == "no issuer" {
			given["iss"] = ""
		}
		c.expect(what, issuer.Token(given), name("INVALID_ID_TOKEN"))
	}

	c.expect("a token that another issuer has signed", other.Token(claims(map[string]any{"groups": "platform", "iss": issuer.URL})), name("INVALID_ID_TOKEN"))
	// {"alg":"none"} and {"alg":"HS256"}
	for _, head := range []string{"eyJhbGciOiJub25lIn0", "eyJhbGciOiJIUzI1NiJ9"} {
		_, rest, _ := strings.Cut(issuer.Token(claims(platform)), ".")
		c.expect("a token without an asymmetric signature", head+"."+rest, name("INVALID_ID_TOKEN"))
	}
	c.expect("an IAM token", "t1.AQAA.AAAA", name("INVALID_KEY"))
}

func TestOIDCConfig_Validate(t *testing.T) {
	for _, c := range []struct {
		config OIDCConfig
		keys   string
		want   string
	}{
		{OIDCConfig{}, "", ""},
		{OIDCConfig{ClientIDs: []string{"ci"}}, "keys", "requires --oidc-issuer"},
		{OIDCConfig{Issuer: "https://login.example.com", Audience: "pemba", ClientIDs: []string{""}}, "keys", "is empty"},
		{OIDCConfig{Issuer: "https://login.example.com", Audience: "pemba"}, "keys", ""},
		{OIDCConfig{Issuer: "http://127.0.0.1:8080/realm", Audience: "pemba"}, "keys", ""},
		{OIDCConfig{Issuer: "https://login.example.com", Audience: ""}, "keys", "must be used together"},
		{OIDCConfig{Issuer: "", Audience: "pemba"}, "keys", "must be used together"},
		{OIDCConfig{Issuer: "https://login.example.com", Audience: "pemba"}, "", "requires --keys-file"},
		{OIDCConfig{Issuer: "http://login.example.com", Audience: "pemba"}, "keys", "expected an https URL"},
		{OIDCConfig{Issuer: "http://login.example.com", Audience: "pemba", AllowPlaintext: true}, "keys", ""},
		{OIDCConfig{Issuer: "shop", Audience: "pemba", JWKSURL: "https://login/keys"}, "keys", ""},
		{OIDCConfig{Issuer: "shop", Audience: "pemba", JWKSURL: "http://login/keys"}, "keys", "set --oidc-allow-plaintext"},
		{OIDCConfig{JWKSURL: "https://login/keys"}, "keys", "require --oidc-issuer"},
		{OIDCConfig{Issuer: "login.example.com", Audience: "pemba"}, "keys", "expected an https URL"},
	} {
		err := c.config.validate(c.keys)
		if (c.want == "" && err != nil) || (c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%+v: %v, want %q", c.config, err, c.want)
		}
	}
}

// Rejected calls are in the audit trail, with the caller and the reason.
func TestCallers_RejectedCallsAreRecorded(t *testing.T) {
	key, line, err := NewKey("shop", "scopes=check,audit")
	if err != nil {
		t.Fatal(err)
	}
	busy, second, err := NewKey("busy", "rate-limit=1")
	if err != nil {
		t.Fatal(err)
	}
	c := dial(t, open(t, Config{KeysFile: writeFile(t, line, second)}))
	for _, method := range []string{pembav1.TupleService_Write_FullMethodName, pembav1.PermissionService_Explain_FullMethodName} {
		if why := c.callEmpty(key, method).GetReason(); why != "MISSING_SCOPE" {
			t.Errorf("%s: %s", method, why)
		}
	}
	for ctx := c.as(""); c.callEmpty(busy, pembav1.PermissionService_Check_FullMethodName).GetReason() != "RATE_LIMIT_EXCEEDED"; {
		if ctx.Err() != nil {
			t.Fatal("there is no limit")
		}
	}
	reply, err := http.Post("http://"+c.conn.Target()+pembav1.PermissionService_Check_FullMethodName, "application/json", nil)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	trail, err := pembav1.NewAuditServiceClient(c.conn).ReadAuditTrail(c.as(key), &pembav1.ReadAuditTrailRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for page, err := trail.Recv(); err == nil; page, err = trail.Recv() {
		for _, r := range page.GetRecords() {
			if r.GetCall() == nil {
				continue
			}
			got = append(got, r.GetCaller()+" "+r.GetCall().GetMethod()+" "+r.GetCall().GetCodeName()+" "+r.GetCall().GetErrorReason())
		}
	}
	want := []string{
		"shop pemba.v1.TupleService/Write PERMISSION_DENIED MISSING_SCOPE", "shop pemba.v1.PermissionService/Explain PERMISSION_DENIED MISSING_SCOPE",
		"busy pemba.v1.PermissionService/Check RESOURCE_EXHAUSTED RATE_LIMIT_EXCEEDED", "anonymous pemba.v1.PermissionService/Check UNAUTHENTICATED MISSING_KEY",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// Anonymous callers must not fill the log while the issuer is down.
func TestCallers_RateLimitWarningsAboutAnIssuerThatIsDown(t *testing.T) {
	var log bytes.Buffer
	c, err := openCallers(slog.New(slog.NewTextHandler(&log, nil)), &Config{
		KeysFile: writeFile(t, "oidc:sub=ann scopes=check"), OIDC: OIDCConfig{Issuer: "http://127.0.0.1:1", Audience: "pemba"},
	})
	if err != nil {
		t.Fatal(err)
	}
	part := base64.RawURLEncoding.EncodeToString
	token := part([]byte(`{"alg":"ES256","kid":"k"}`)) + "." + part([]byte("{}")) + "." + part(make([]byte, 64))
	for range 3 {
		if _, err := c.find(t.Context(), token, ""); err == nil || harness.ErrorAs[*authz.Error](t, err).Reason != "ISSUER_UNAVAILABLE" {
			t.Fatal(err)
		}
	}
	if n := strings.Count(log.String(), "cannot be verified"); n != 1 {
		t.Errorf("%d lines:\n%s", n, &log)
	}
}

func TestCallers_ExpireByTheClustersTime(t *testing.T) {
	issuer := oidctest.New(t)
	key, line, err := NewKey("app")
	if err != nil {
		t.Fatal(err)
	}
	inAnHour := time.Now().Add(time.Hour).UTC()
	c, err := openCallers(discard, &Config{
		OIDC:     OIDCConfig{Issuer: issuer.URL, Audience: "pemba"},
		KeysFile: writeFile(t, line+" expires-at="+inAnHour.Format(time.RFC3339), "oidc:sub=ann scopes=check"),
	})
	if err != nil {
		t.Fatal(err)
	}
	tokens := map[string]string{"key": key, "ID token": issuer.Token(map[string]any{"sub": "ann", "aud": "pemba", "exp": inAnHour.Unix()})}
	for _, ahead := range []time.Duration{0, 2 * time.Hour, 0} {
		c.useClock(clock.NewManual(func() int64 { return time.Now().Add(ahead).UnixNano() }))
		for kind, token := range tokens {
			if _, err := c.find(t.Context(), token, ""); (err == nil) != (ahead == 0) {
				t.Errorf("the %s at a time that is %v ahead: got the error %v, want one only after the expiry", kind, ahead, err)
			}
		}
	}
}
