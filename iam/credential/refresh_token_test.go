package credential

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
)

func TestRefreshToken(t *testing.T) {
	a, b := NewRefreshToken("ajl1"), NewRefreshToken("ajl1")
	if a == b || !regexp.MustCompile(`^rt1\.ajl1\.[A-Za-z0-9_-]{43}$`).MatchString(a) {
		t.Error(a, b)
	}
	if id, ok := LoginOf(a); id != "ajl1" || !ok {
		t.Error(id, ok)
	}
	for _, text := range []string{"", "rt1.", "rt1.ajl1", "t1.ajl1.x", "rt1.ajl1." + strings.Repeat("x", MaxTokenLen)} {
		if id, ok := LoginOf(text); ok {
			t.Errorf("%.20q is of the login %q", text, id)
		}
	}
	if bytes.Equal(HashRefreshToken(a), HashRefreshToken(b)) {
		t.Error("equal hashes")
	}
}
