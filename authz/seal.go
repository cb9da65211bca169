package authz

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"strings"
)

// sealBlock is the size to whose multiples a sealed text is padded, in bytes, so that its length reveals nothing.
const sealBlock = 256

// seal encrypts and authenticates text with the cluster's secret. The text must not end with a space.
// Equal texts give different results.
func seal(secret []byte, text string) string {
	padded := text + strings.Repeat(" ", sealBlock-len(text)%sealBlock)
	return base64.RawURLEncoding.EncodeToString(newSealer(secret).Seal(nil, nil, []byte(padded), nil))
}

// unseal reverses seal. It refuses everything that was not sealed with this secret.
func unseal(secret []byte, sealed string) (text string, ok bool) {
	raw, err := base64.RawURLEncoding.DecodeString(sealed)
	if err == nil {
		raw, err = newSealer(secret).Open(nil, nil, raw, nil)
	}
	return strings.TrimRight(string(raw), " "), err == nil
}

// newSealer returns AES-GCM with a key that is used for nothing else.
func newSealer(secret []byte) cipher.AEAD {
	mac := newMAC(secret)
	mac.Write([]byte("seal"))
	// Neither call can fail, because the key has the 32 bytes of AES-256.
	block, _ := aes.NewCipher(mac.Sum(nil))
	sealer, _ := cipher.NewGCMWithRandomNonce(block)
	return sealer
}
