package iamclient

import (
	"strings"
	"testing"
)

func TestKeyFile_ErrorOmitsAKeyThatWasGivenAsTheName(t *testing.T) {
	c := &Client{config: Config{KeyFile: `{"private_key": "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----"}`}}
	if _, err := c.useKeyFile(); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v, want an error without the key", err)
	}
}
