// Package credential creates and verifies the credentials of subjects: IAM tokens,
// the assertions that authorized keys sign, and the keys themselves. It also seals
// replicated secrets.
//
// Its only state is a cache. Callers know the time, which subjects exist, their
// keys, and what is revoked, suspended or deleted; functions that need a key take a
// function to look it up. Errors say what is wrong but never contain secrets.
package credential
