package credential

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The example of the AWS documentation for "Signature Calculations for the Authorization
// Header" of S3.
func TestSignV4_AgreesWithAWS(t *testing.T) {
	text := "AWS4-HMAC-SHA256\n20130524T000000Z\n20130524/us-east-1/s3/aws4_request\n7344ae5b7ee6c3e7e6b0fe0640412a37625d1fbfff95c48bbb2dc43964946972"
	got := SignV4("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", "20130524", "us-east-1", "s3", text)
	if want := "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Secret scanners search for these forms.
func TestAccessKeys_HaveTheVendorsForm(t *testing.T) {
	secret, other := NewAccessSecret(), NewAccessSecret()
	if !regexp.MustCompile(`^YC[A-Za-z0-9_-]{38}$`).MatchString(secret) || secret == other {
		t.Error(secret, other)
	}
	id := NewID("ajs")
	if keyID := AccessKeyID(id); len(keyID) != 25 || ParseAccessKeyID(keyID) != id || ParseAccessKeyID(id) != "" {
		t.Error(keyID)
	}
	token, secret := NewDataKey().SignSession(someSession())
	if !regexp.MustCompile(`^YC[A-Za-z0-9_-]{41}$`).MatchString(secret) || !regexp.MustCompile(`^s1\.[A-Za-z0-9_-]{200,350}$`).MatchString(token) {
		t.Error(len(token), token, secret)
	}
}

func someSession() *Session {
	c := someClaims()
	c.SigningKeyID = ""
	return &Session{AccessKeyID: "ajx00000000000000001", Name: "backup", Claims: *c}
}

func TestOpenSession_ReadsWhatSignSessionWrote(t *testing.T) {
	k := NewDataKey()
	again, err := ParseDataKey(k.Marshal())
	if err != nil || again.ID() != k.ID() {
		t.Fatal(err)
	}
	token, secret := k.SignSession(someSession())
	got, same, ok := again.OpenSession(token)
	if diff := cmp.Diff(*someSession(), got); !ok || same != secret || diff != "" {
		t.Errorf("%v, secrets %s and %s:\n%s", ok, secret, same, diff)
	}
	other := someSession()
	other.AccessKeyID = "ajx00000000000000002"
	if _, second := k.SignSession(other); second == secret {
		t.Error("another key has the same secret")
	}
}

func TestOpenSession_RejectsOtherTokens(t *testing.T) {
	k := NewDataKey()
	token, _ := k.SignSession(someSession())
	if _, _, ok := NewDataKey().OpenSession(token); ok {
		t.Error("a token of another data key")
	}
	// Skip the last character, some of whose bits are unused.
	for i := range len(token) - 1 {
		changed := token[:i] + string(token[i]^1) + token[i+1:]
		if _, _, ok := k.OpenSession(changed); ok {
			t.Errorf("byte %d changed: %s", i, changed)
		}
		if _, _, ok := k.OpenSession(token[:i]); ok {
			t.Errorf("%d bytes", i)
		}
	}
	if _, _, ok := k.OpenSession(token + strings.Repeat("A", MaxTokenLen)); ok {
		t.Error("a long token")
	}
}

func TestDataKey_SealsAndDoesNotPrintItself(t *testing.T) {
	k := NewDataKey()
	sealed := k.Seal([]byte("secret"), "a")
	if got, err := k.Open(sealed, "a"); err != nil || string(got) != "secret" {
		t.Error(got, err)
	}
	if _, err := k.Open(sealed, "b"); !errors.Is(err, ErrSealed) {
		t.Error(err)
	}
	if under, _ := SealedUnder(sealed); under != k.ID() {
		t.Error(under)
	}
	if _, err := ParseDataKey(make([]byte, 31)); !errors.Is(err, ErrDataKey) {
		t.Error(err)
	}
	if text := fmt.Sprintf("%v %s", k, k); text != "data key "+k.ID()+" data key "+k.ID() {
		t.Error(text)
	}
}

// Nodes of other versions must read session tokens and derive the same secrets.
func TestSignSession_StaysTheSame(t *testing.T) {
	k, err := ParseDataKey([]byte("0123456789abcdef0123456789abcdef"))
	if err != nil {
		t.Fatal(err)
	}
	s := Session{AccessKeyID: "ajx1", Name: "n",
		Claims: Claims{ID: "ajt1", SubjectType: "serviceAccount", SubjectID: "aje1", KeyID: "ajk1", IssuedAt: 1, ExpiresAt: 2}}
	token, secret := k.SignSession(&s)
	if token != "s1.AwAAAAAAAAABAAAAAAAAAAIAAAAAAAAAAARhangxAW4EYWp0MQ5zZXJ2aWNlQWNjb3VudARhamUxBGFqazEAALodPDHVB1fCx4aid53pKcy5RT0LU4koi8clQY3PBAfb" ||
		secret != "YCEM0IdQtBDh6m9DAJk9okmBEZsSIRYPAXPNjjjOCgC" {
		t.Errorf("token %s, secret %s", token, secret)
	}
}
