package cli

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/iam/credential"
)

func TestHideKnownSecrets_HidesGeneratedSecrets(t *testing.T) {
	for range 200 {
		for _, secret := range []string{credential.NewMasterKey().Text(), credential.NewRefreshToken("ajl1")} {
			for _, message := range []string{"%", "open %: no such file", `unknown command "%"`, "--key=%", "% %"} {
				text := strings.ReplaceAll(message, "%", secret)
				if got, want := HideKnownSecrets(text), strings.ReplaceAll(message, "%", "***"); got != want {
					t.Fatalf("%q: got %q, want %q", text, got, want)
				}
			}
		}
	}
}

func TestHideKnownSecrets_HidesAMasterKeyThatStartsLikeAnotherSecret(t *testing.T) {
	for _, prefix := range []string{"YC", "AQVN"} {
		key := prefix + strings.Repeat("a", 40-len(prefix)) + "+bc="
		if got := HideKnownSecrets(key); got != "***" {
			t.Errorf("%q: got %q, want ***", key, got)
		}
	}
}

func TestHideKnownSecrets_KeepsOrdinaryText(t *testing.T) {
	for _, text := range []string{
		"https://s1.authorization.production.eu-west-1.example.com",
		"host:t1.production.eu-west-1.compute.internal.example.com",
		"the file has the SHA-256 digest " + strings.Repeat("0f", 32),
		`invalid token "` + strings.Repeat("A", 43) + `"`,
		`invalid cursor "` + strings.Repeat("A", 63) + `="`,
		strings.Repeat("a", 43) + "=value",
	} {
		if got := HideKnownSecrets(text); got != text {
			t.Errorf("got %q, want %q", got, text)
		}
	}
}
