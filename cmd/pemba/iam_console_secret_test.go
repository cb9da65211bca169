//go:build unix

package main

import (
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestIAM_ConsoleClientSecret(t *testing.T) {
	issuer := oidctest.New(t)
	issuer.SignIn(map[string]any{"sub": "ann", "exp": time.Now().Add(time.Hour).Unix()})
	s, dir := startIAM(t, "--iam-private-issuers", "localhost")
	owner := filepath.Join(dir, "owner.json")
	organization := strings.Fields(iamOutput(t, s, "init", "--out", owner, "--key", s.key))[1]
	t.Setenv("PEMBA_IAM_KEY_FILE", owner)

	write := func(name, text string) string {
		t.Helper()
		harness.WriteFile(t, filepath.Join(dir, name), text)
		return filepath.Join(dir, name)
	}
	file := write("iam.yaml", `organizations: {default: {federations: {all-staff: {issuer: "`+issuer.URL+
		`", client_ids: [pemba], create_users: true, console_client_id: web, has_console_client_secret: true}}}}`)

	const variable = "PEMBA_CONSOLE_CLIENT_SECRET_DEFAULT_ALL_STAFF"
	var stderr strings.Builder
	run([]string{"iam", "apply", file, "--yes", "--addr", s.addr}, strings.NewReader(""), io.Discard, &stderr)
	if !strings.Contains(stderr.String(), "nothing was done") || !strings.Contains(stderr.String(), variable) {
		t.Fatal(stderr.String())
	}

	t.Setenv(variable, "first-sesame")
	iamOutput(t, s, "apply", file, "--yes")
	staff := strings.Fields(strings.Split(iamOutput(t, s, "federation", "list", organization), "\n")[1])[0]

	sends := func(want string) {
		t.Helper()
		verifier := strings.Repeat("v", 43)
		reply, err := http.PostForm("http://"+s.addr+"/oauth/token", url.Values{"grant_type": {"authorization_code"}, "audience": {staff},
			"code": {issuer.Code("web", verifier)}, "code_verifier": {verifier}, "redirect_uri": {"http://" + s.addr + "/console/callback/" + staff}})
		if err != nil {
			t.Fatal(err)
		}
		defer reply.Body.Close()
		body, _ := io.ReadAll(reply.Body)
		if sent := issuer.Secrets(); reply.StatusCode != http.StatusOK || strings.Contains(string(body), "refresh_token") || sent[len(sent)-1] != want {
			t.Fatalf("%s; sent %q, want %q last", body, sent, want)
		}
	}
	sends("first-sesame")

	if again := iamOutput(t, s, "apply", file, "--yes"); strings.Contains(again, "default/") {
		t.Error("the second run:", again)
	}

	set := []string{"federation", "update", staff, "--issuer", issuer.URL, "--client-id", "pemba", "--console-client-id", "web"}
	iamOutput(t, s, append(set, "--console-client-secret-file", write("secret", "second-sesame\n"))...)
	sends("second-sesame")
	shown := iamOutput(t, s, "export") + iamOutput(t, s, "audit", "--json") + iamOutput(t, s, "get", "federation/"+staff)
	if strings.Contains(shown, "sesame") || !strings.Contains(shown, "has_console_client_secret: true") || !strings.Contains(shown, "SetIdentityProvider") {
		t.Error(shown)
	}

	iamOutput(t, s, append(set, "--no-console-client-secret")...)
	sends("")
}

// Between the two writes, anybody at the old issuer could become a user.
func TestIAM_ApplyDoesNotOpenAFederationToItsOldIssuer(t *testing.T) {
	s, dir := startIAM(t, "--iam-private-issuers", "localhost")
	owner, file := filepath.Join(dir, "owner.json"), filepath.Join(dir, "iam.yaml")
	iamOutput(t, s, "init", "--out", owner, "--key", s.key)
	t.Setenv("PEMBA_IAM_KEY_FILE", owner)
	declare := func(issuer, createUsers string) {
		harness.WriteFile(t, file, `organizations: {default: {federations: {staff: {issuer: "`+issuer+`", client_ids: [pemba], create_users: `+createUsers+`}}}}`)
	}
	declare(oidctest.New(t).URL, "false")
	iamOutput(t, s, "apply", file, "--yes")

	newIssuer := oidctest.New(t).URL
	declare(newIssuer, "true")
	var stderr strings.Builder
	run([]string{"iam", "apply", file, "--yes", "--addr", s.addr}, strings.NewReader(""), io.Discard, &stderr)
	if got := stderr.String(); !strings.Contains(got, "nothing was done") || !strings.Contains(got, "turn on create_users in a second run") {
		t.Fatalf("got %q, want a refusal before any change", got)
	}
	for _, createUsers := range []string{"false", "true"} {
		declare(newIssuer, createUsers)
		iamOutput(t, s, "apply", file, "--yes")
	}
}

// interruptedInput is a standard input that calls interrupt before it ends.
type interruptedInput struct{ interrupt func() }

func (in interruptedInput) Read([]byte) (int, error) {
	in.interrupt()
	return 0, io.EOF
}

// Both commands read the provider, wait for their input, and write all settings back.
func TestIAM_ChangeDoesNotRestoreAReplacedIssuer(t *testing.T) {
	s, dir := startIAM(t, "--iam-private-issuers", "localhost")
	owner, file := filepath.Join(dir, "owner.json"), filepath.Join(dir, "iam.yaml")
	organization := strings.Fields(iamOutput(t, s, "init", "--out", owner, "--key", s.key))[1]
	t.Setenv("PEMBA_IAM_KEY_FILE", owner)
	harness.WriteFile(t, file, `organizations: {default: {federations: {staff: {issuer: "`+oidctest.New(t).URL+`", client_ids: [pemba]}}}}`)
	iamOutput(t, s, "apply", file, "--yes")
	staff := strings.Fields(strings.Split(iamOutput(t, s, "federation", "list", organization), "\n")[1])[0]
	harness.WriteFile(t, file, `organizations: {default: {federations: {staff: {groups_claim: teams}}}}`)

	for _, command := range [][]string{{"federation", "update", staff, "--console-client-secret-file", "-"}, {"apply", file}} {
		newIssuer := oidctest.New(t).URL
		// "yes" serves as the secret, and as the confirmation.
		input := io.MultiReader(strings.NewReader("yes"), interruptedInput{func() {
			replace := []string{"iam", "federation", "update", staff, "--issuer", newIssuer, "--client-id", "pemba", "--addr", s.addr}
			run(replace, strings.NewReader(""), io.Discard, io.Discard)
		}})
		var stderr strings.Builder
		run(slices.Concat([]string{"iam"}, command, []string{"--addr", s.addr}), input, io.Discard, &stderr)

		if got := stderr.String(); !strings.Contains(got, "has changed since it was read") {
			t.Errorf("%s: got %q, want a refusal", command[0], got)
		}
		if got := iamOutput(t, s, "export"); !strings.Contains(got, newIssuer) {
			t.Errorf("%s: got %s, want the issuer %s", command[0], got, newIssuer)
		}
	}
}
