package cli

import (
	"regexp"
	"strings"
)

// knownSecrets matches the secrets that have a recognizable format. Its only group is the character before a
// master key.
var knownSecrets = regexp.MustCompile(strings.Join([]string{
	`(^|[^\w+-])[\w+/-]{43}=\B`,                // master keys in base64; first, because they can start with any prefix
	`(?:pk1_|AQVN)[\w-]{30,}`,                  // keys and IAM API keys
	`\bYC[\w-]{38,}`,                           // secrets of IAM access keys
	`\b(?:t1|rt1|s1)\.[\w.-]*[\w-]{40}[\w.-]*`, // IAM, refresh and session tokens; host names have shorter segments
	`\beyJ[\w-]+\.[\w-]+\.[\w-]+`,              // ID tokens
	`(?i:AGE-SECRET-KEY-)\w+`,                  // identities of encrypted backups
	`^[[:xdigit:]]{64}$`,                       // master keys in hexadecimal; within a message, this is a SHA-256 digest
	`(?s:-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*-----|$))`,
}, "|"))

// HideKnownSecrets replaces the keys and tokens in text with "***". Errors quote their input and end up in
// logs, so a secret that was put in the wrong place would otherwise leak.
func HideKnownSecrets(text string) string { return knownSecrets.ReplaceAllString(text, "${1}***") }
