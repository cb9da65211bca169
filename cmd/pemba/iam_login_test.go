//go:build unix

package main

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/iam/oidc/oidctest"
)

// signIn runs "pemba iam login" and opens the page whose address it prints.
func signIn(t *testing.T, s iamServer, file string, args ...string) (status int, output string) {
	t.Helper()
	r, w := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		status := run(append([]string{"iam", "login", "--addr", s.addr, "--iam-login-file", file}, args...), strings.NewReader(""), io.Discard, w)
		w.Close()
		ended <- status
	}()
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		output += lines.Text() + "\n"
		if strings.HasPrefix(lines.Text(), "http") {
			page, err := http.Get(lines.Text())
			if err != nil {
				t.Fatal(err)
			}
			page.Body.Close()
			if page.StatusCode != http.StatusOK {
				t.Errorf("the last page: %s", page.Status)
			}
		}
	}
	return <-ended, output
}

func TestIAMLogin_OtherCommandsActAsThePerson(t *testing.T) {
	issuer := oidctest.New(t)
	s, dir := startIAM(t, "--iam-private-issuers", "localhost")
	owner, file := filepath.Join(dir, "owner.json"), filepath.Join(dir, "config", "login.json")
	created := iamOutput(t, s, "init", "--out", owner, "--key", s.key)
	organization := strings.Fields(created)[1]
	t.Setenv("PEMBA_IAM_KEY_FILE", owner)
	staff := iamOutput(t, s, "federation", "create", "staff", "--organization", organization, "--issuer", issuer.URL, "--client-id", "pemba", "--create-users")
	if err := os.Unsetenv("PEMBA_IAM_KEY_FILE"); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PEMBA_IAM_LOGIN_FILE", file)

	for _, flow := range [][]string{{"--federation", staff}, {"--federation", staff, "--device"}} {
		issuer.SignIn(map[string]any{"sub": "ann", "exp": time.Now().Add(time.Minute).Unix()})
		if status, output := signIn(t, s, file, flow...); status != 0 || !strings.Contains(output, "You are signed in") {
			t.Fatalf("%v: %d %s", flow, status, output)
		}
		if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
			t.Error(info.Mode(), err)
		}

		// Users may create the first cloud of an organization, but this organization already has one.
		status, _, stderr := pemba("", "iam", "cloud", "create", "second", "--organization", organization, "--addr", s.addr)
		if status == 0 || !strings.Contains(stderr, "federatedUser:aje") || !strings.Contains(stderr, "lacks the permission resource-manager.clouds.create") {
			t.Errorf("%d %s", status, stderr)
		}
		if status, _, stderr := pemba("", "iam", "whoami", "--addr", "127.0.0.1:1"); status == 0 || !strings.Contains(stderr, "you are signed in at "+s.addr) {
			t.Errorf("another server gets the token: %s", stderr)
		}

		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		iamOutput(t, s, "logout")
		if status, _, stderr := pemba("", "iam", "whoami", "--addr", s.addr); status == 0 || !strings.Contains(stderr, "pemba iam login") {
			t.Errorf("after the logout: %s", stderr)
		}

		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if status, _, stderr := pemba("", "iam", "whoami", "--addr", s.addr); status == 0 || !strings.Contains(stderr, "revoked") {
			t.Errorf("with a copy of the login: %s", stderr)
		}
		// Logging out succeeds even though the login has already been revoked.
		iamOutput(t, s, "logout")
	}

	t.Setenv("PEMBA_IAM_KEY_FILE", owner)
	if status, output := signIn(t, s, file, "--federation", staff); status != 0 || !strings.Contains(output, "unset it to act as this user") {
		t.Errorf("with a key file: %d %s", status, output)
	}
	if err := os.Unsetenv("PEMBA_IAM_KEY_FILE"); err != nil {
		t.Fatal(err)
	}

	issuer.SignIn(map[string]any{"sub": "ann", "exp": time.Now().Add(-time.Hour).Unix()})
	if status, output := signIn(t, s, file, "--federation", staff); status == 0 || !strings.Contains(output, "ID token: it has expired") {
		t.Errorf("with an old ID token: %s", output)
	}
	if status, output := signIn(t, s, file); status == 0 || !strings.Contains(output, "no identity provider for user accounts") {
		t.Errorf("without an identity provider: %s", output)
	}
}
