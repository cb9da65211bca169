//go:build unix && external

package main

import (
	"bufio"
	"encoding/json"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

// An oidcProvider is a server of the IAM together with an identity provider, the npm package oidc-provider.
type oidcProvider struct {
	t      *testing.T
	server iamServer
	// owner and login are the names of files.
	issuer, organization, owner, login string
}

func startOIDCProvider(t *testing.T) *oidcProvider {
	t.Helper()
	modules := os.Getenv("NODE_MODULES")
	if modules == "" {
		t.Fatal(`NODE_MODULES is not set; run "make integration ONLY=node"`)
	}
	cmd := exec.Command("node", "--input-type=module", "--eval", harness.ReadFile(t, "testdata/oidcprovider/provider.mjs"))
	// Node.js looks for packages in its working directory.
	cmd.Dir = filepath.Dir(modules)
	if _, err := cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	p := &oidcProvider{t: t, issuer: process.Start(t, cmd).Await(`(?m)^(http://.*)\n`)}
	var dir string
	p.server, dir = startIAM(t, "--iam-private-issuers", strings.TrimPrefix(p.issuer, "http://"))
	p.owner, p.login = filepath.Join(dir, "owner.json"), filepath.Join(dir, "login.json")
	p.organization = strings.Fields(iamOutput(t, p.server, "init", "--out", p.owner, "--key", p.server.key))[1]
	return p
}

func (p *oidcProvider) asOwner(args ...string) string {
	p.t.Helper()
	return iamOutput(p.t, p.server, append(args, "--iam-key-file", p.owner)...)
}

func (p *oidcProvider) federation(client string, flags ...string) string {
	p.t.Helper()
	return p.asOwner(append([]string{"federation", "create", client, "--organization", p.organization,
		"--issuer", p.issuer, "--client-id", client, "--name-claim", "email", "--create-users"}, flags...)...)
}

// setAnn sets the claims of the user ann, given as JSON. The value null disables her.
func (p *oidcProvider) setAnn(claims string) {
	p.t.Helper()
	reply, err := http.Post(p.issuer+"/people/ann", "application/json", strings.NewReader(claims))
	if err != nil {
		p.t.Fatal(err)
	}
	reply.Body.Close()
}

var (
	pagePattern  = regexp.MustCompile(`^(http\S+)$|^Open (http\S+) on any device and enter the code (\S+)$`)
	formPattern  = regexp.MustCompile(`<form[^>]* action="([^"]+)"`)
	inputPattern = regexp.MustCompile(`<input[^>]*\sname="([^"]+)"(?:[^>]*\svalue="([^"]*)")?`)
)

// signIn runs "pemba iam login" and fills in the provider's pages as ann. It returns the command's output.
func (p *oidcProvider) signIn(flags ...string) string {
	p.t.Helper()
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		defer w.Close()
		run(append([]string{"iam", "login", "--addr", p.server.addr, "--iam-login-file", p.login}, flags...), strings.NewReader(""), io.Discard, w)
	}()
	output := ""
	for lines := bufio.NewScanner(r); lines.Scan(); {
		output += lines.Text() + "\n"
		if m := pagePattern.FindStringSubmatch(lines.Text()); m != nil {
			if last := p.browse(m[1]+m[2], m[3]); !strings.Contains(last, "return to the terminal") && !strings.Contains(last, "Sign-in Success") {
				p.t.Fatalf("the last page is %s", last)
			}
		}
	}
	return output
}

func (p *oidcProvider) signInSuccessfully(flags ...string) {
	p.t.Helper()
	if output := p.signIn(flags...); !strings.Contains(output, "You are signed in") {
		p.t.Fatalf("%v: %s", flags, output)
	}
}

// browse opens a page in a new browser session, and submits forms until it reaches a page without one. It
// returns that page.
func (p *oidcProvider) browse(address, userCode string) string {
	p.t.Helper()
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	typed := map[string]string{"login": "ann", "password": "any", "user_code": userCode}
	reply, err := browser.Get(address)
	for n := 0; ; n++ {
		if err != nil {
			p.t.Fatal(err)
		}
		var page []byte
		if page, err = io.ReadAll(reply.Body); err != nil {
			p.t.Fatal(err)
		}
		reply.Body.Close()
		action := formPattern.FindSubmatch(page)
		if action == nil || n == 10 {
			return string(page)
		}
		form := url.Values{}
		for _, input := range inputPattern.FindAllStringSubmatch(string(page), -1) {
			form.Set(input[1], html.UnescapeString(input[2]))
			if input[2] == "" {
				form.Set(input[1], typed[input[1]])
			}
		}
		reply, err = browser.PostForm(html.UnescapeString(string(action[1])), form)
	}
}

// With its default settings, the provider puts only the claim sub into ID tokens. The other claims come
// from its UserInfo endpoint.
func TestOIDCProvider_SignsIn(t *testing.T) {
	p := startOIDCProvider(t)
	p.setAnn(`{"email": "ann@example.com", "email_verified": true}`)
	public, confidential := p.federation("public"), p.federation("confidential")
	p.signInSuccessfully("--federation", public)
	// A second login must succeed even if it happens within the same second.
	p.signInSuccessfully("--federation", public)
	p.signInSuccessfully("--federation", confidential, "--client-secret", "secret")
	p.signInSuccessfully("--federation", confidential, "--client-secret", "secret", "--device")
	iamOutput(t, p.server, "whoami", "--iam-login-file", p.login)
	if users := p.asOwner("user", "list", "federation/"+public); !strings.Contains(users, "ann@example.com") {
		t.Error(users)
	}

	taken := p.issuer[strings.LastIndex(p.issuer, ":")+1:]
	if output := p.signIn("--federation", public, "--callback-port", taken); !strings.Contains(output, "use another --callback-port") {
		t.Errorf("with a port that is taken: %s", output)
	}

	p.setAnn(`{"email": "ann@example.com"}`)
	if output := p.signIn("--federation", public); !strings.Contains(output, "no verified email address") {
		t.Errorf("without email_verified: %s", output)
	}
	p.asOwner("federation", "update", public, "--issuer", p.issuer, "--client-id", "public", "--name-claim", "email", "--trust-email")
	p.signInSuccessfully("--federation", public)
}

func TestOIDCProvider_ADisabledPersonKeepsOnlyTheRestOfALogin(t *testing.T) {
	p := startOIDCProvider(t)
	p.setAnn(`{"email": "ann@example.com", "email_verified": true}`)
	staff := p.federation("public", "--max-login-age", "30m")
	p.signInSuccessfully("--federation", staff)
	p.setAnn(`null`)
	if output := p.signIn("--federation", staff); !strings.Contains(output, "access_denied") {
		t.Errorf("a new sign-in: %s", output)
	}

	var login, refreshed struct {
		RefreshToken string `json:"refresh_token"`
		ExpiresIn    int    `json:"expires_in"`
	}
	data, _ := os.ReadFile(p.login)
	if err := json.Unmarshal(data, &login); err != nil {
		t.Fatal(err)
	}
	reply, err := http.PostForm("http://"+p.server.addr+"/oauth/token", url.Values{"grant_type": {"refresh_token"}, "refresh_token": {login.RefreshToken}})
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	err = json.NewDecoder(reply.Body).Decode(&refreshed)
	if err != nil || refreshed.RefreshToken != "" || refreshed.ExpiresIn == 0 || refreshed.ExpiresIn > 1800 {
		t.Errorf("the login must end within 30 minutes: %+v, %v", refreshed, err)
	}
}

func TestOIDCProvider_GivesGroups(t *testing.T) {
	p := startOIDCProvider(t)
	staff, group := p.federation("public"), p.asOwner("group", "create", "developers", "--organization", p.organization)
	p.asOwner("group-mapping", "add", staff, group, "engineering")
	isMember := func(groups string) bool {
		p.setAnn(`{"email": "ann@example.com", "email_verified": true` + groups + `}`)
		p.signInSuccessfully("--federation", staff)
		return p.asOwner("group", "members", group) != ""
	}
	const engineer = `, "groups": ["engineering", "chess"]`
	if !isMember(engineer) || isMember(`, "groups": ["chess"]`) || !isMember(engineer) || isMember("") || !isMember(engineer) {
		t.Error("the group does not follow the claim")
	}
	p.asOwner("group-mapping", "remove", staff, group, "engineering")
	if members := p.asOwner("group", "members", group); members != "" {
		t.Error(members)
	}
}

// The service of examples/documents shares a document with a group whose members come from the provider.
func TestOIDCProvider_GroupsShareDocuments(t *testing.T) {
	p := startOIDCProvider(t)
	dir := t.TempDir()
	declaration, keyFile := filepath.Join(dir, "iam.yaml"), filepath.Join(dir, "docs.json")
	text := strings.Replace(harness.ReadFile(t, "../../examples/documents/iam.yaml"), "acme:", "default:", 1)
	harness.WriteFile(t, declaration, text)
	p.asOwner("apply", declaration, "--yes")
	p.asOwner("admin", "registrar", "add", "docs", "serviceAccount:docs")
	p.asOwner("admin", "scope", "set", "serviceAccount:docs", "--scopes", "check,write", "--tenants", "docs,_iam")
	p.asOwner("key", "create", "--service-account", "docs", "--out", keyFile)
	for _, args := range [][]string{{"tenant", "create", "docs"}, {"schema", "write", "../../examples/documents/schema.zed", "--tenant", "docs"}} {
		if status, _, stderr := pemba("", append(args, "--addr", p.server.addr, "--key", p.server.key)...); status != 0 {
			t.Fatal(stderr)
		}
	}
	service := startDocuments(t, p.server.addr, "-key-file", keyFile, "-organization", p.organization)
	request := func(token, method, path string) string {
		t.Helper()
		r := harness.Must(http.NewRequestWithContext(t.Context(), method, service+path, strings.NewReader("the plan")))
		r.Header.Set("Authorization", "Bearer "+token)
		reply := harness.Must(http.DefaultClient.Do(r))
		defer reply.Body.Close()
		return strings.TrimSpace(string(harness.Must(io.ReadAll(reply.Body))))
	}
	staff, group := p.federation("public"), p.asOwner("group", "create", "engineers", "--organization", p.organization)
	p.asOwner("group-mapping", "add", staff, group, "engineering")
	owner := p.asOwner("token")
	document := "/documents/" + request(owner, http.MethodPost, "/folders/"+p.asOwner("folder", "create", "drafts", "--cloud", "office")+"/documents")
	request(owner, http.MethodPut, document+"/groups/"+group)

	signIn := func(groups string) (token string) {
		p.setAnn(`{"email": "ann@example.com", "email_verified": true, "groups": ` + groups + `}`)
		p.signInSuccessfully("--federation", staff)
		return iamOutput(t, p.server, "token", "--iam-login-file", p.login)
	}
	expect := func(when, token, want string) {
		t.Helper()
		if got := request(token, http.MethodGet, document); got != want {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	first := signIn(`["engineering"]`)
	expect("as a member", first, "the plan")
	expect("after the removal at the provider", signIn(`["chess"]`), "access denied")
	expect("with a token from before the removal", first, "access denied")
}

// startDocuments builds and starts examples/documents, and returns its URL.
func startDocuments(t *testing.T, pembaAddr string, args ...string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "documents")
	process.Run(t, exec.Command("go", "build", "-o", binary, "../../examples/documents"))
	cmd := exec.Command(binary, append(args, "-addr", "127.0.0.1:0")...)
	cmd.Env = append(os.Environ(), "PEMBA_ADDR="+pembaAddr)
	return process.Start(t, cmd).Await(`documents on (.*)\n`)
}
