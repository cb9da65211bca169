package credential

import "crypto/rand"

const (
	idLetters   = "0123456789abcdefghijklmnopqrstuv"
	idRandomLen = 17
)

// NewID returns a random ID. It consists of prefix, which is three letters that identify the kind of
// resource, and 17 characters from [0-9a-v], which carry 85 random bits.
func NewID(prefix string) string {
	var random [idRandomLen]byte
	rand.Read(random[:])
	return idOf(prefix, random)
}

// idOf returns prefix followed by one character for each byte of random.
func idOf(prefix string, random [idRandomLen]byte) string {
	id := append(make([]byte, 0, len(prefix)+idRandomLen), prefix...)
	for _, b := range random {
		id = append(id, idLetters[b%32])
	}
	return string(id)
}
