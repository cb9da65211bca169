package iam

import (
	"context"
	"crypto/hmac"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Signature is the AWS Signature Version 4 of a request to another service.
type Signature struct {
	AccessKeyID string
	// SessionToken is the session token of an ephemeral key. It is empty for a static key.
	SessionToken string
	// StringToSign is the text that the client signed. It includes the hash of the request.
	StringToSign string
	// Alternative is a second text that the client may have signed instead. Optional.
	Alternative string
	Signature   string // hexadecimal
	SignedAt    int64  // Unix seconds
	// ExpiresIn is the lifetime of a presigned URL in seconds. It is 0 if the signature came
	// in a header.
	ExpiresIn int64
	Region    string
	Service   string
}

// maxSignatureAge is how far a signature's time may differ from this node's clock. AWS uses the
// same limit.
const maxSignatureAge = 15 * 60 // seconds

// checkTime rejects a signature that has expired or is dated too far in the future. The current time is given
// in Unix seconds.
func (sig *Signature) checkTime(now int64) error {
	life := int64(maxSignatureAge)
	if sig.ExpiresIn != 0 {
		life = sig.ExpiresIn
	}
	switch age := now - sig.SignedAt; {
	case age > life && sig.ExpiresIn != 0:
		return newError(apierr.SignatureExpired, "the presigned URL has expired", "create a new one")
	case age > life || age < -maxSignatureAge:
		return newError(apierr.SignatureExpired,
			fmt.Sprintf("the time of the signature differs from the server's by %s; the limit is 15m", time.Duration(age)*time.Second),
			"set the client's clock, and sign each request when you send it")
	}
	return nil
}

// isSignedWith reports whether the signature is valid for the given secret key. The signed text must also
// contain sig's time, region and service.
func (sig *Signature) isSignedWith(secret string) bool {
	day, scope := sig.scope()
	signs := func(text string) bool {
		want := credential.SignV4(secret, day, sig.Region, sig.Service, text)
		return hmac.Equal([]byte(want), []byte(sig.Signature)) && strings.HasPrefix(text, "AWS4-HMAC-SHA256"+scope)
	}
	return signs(sig.StringToSign) || (sig.Alternative != "" && signs(sig.Alternative))
}

// scope returns the signature's date as YYYYMMDD, and the timestamp and credential scope lines. Every string
// to sign has these two lines after the algorithm name.
func (sig *Signature) scope() (day, lines string) {
	timestamp := time.Unix(sig.SignedAt, 0).UTC().Format("20060102T150405Z")
	day, _, _ = strings.Cut(timestamp, "T")
	return day, "\n" + timestamp + "\n" + day + "/" + sig.Region + "/" + sig.Service + "/aws4_request\n"
}

// signer authenticates a signature at the view v, and counts the authentication in the metrics.
func (s *Service) signer(v *authz.ReservedView, sig *Signature) (*Principal, error) {
	keyType := accessKeyCredential
	if sig.SessionToken != "" {
		keyType = ephemeralKeyCredential
	}
	c, err := s.verifySignature(v, sig)
	// Report the account and key only for service accounts that are not being impersonated.
	var account, key string
	if err == nil && c.Subject.Type == ServiceAccount && c.Impersonator == (Subject{}) {
		account, key = c.Subject.ID, c.KeyID
	}
	s.reportUse(Authenticated, keyType, account, key, err)
	return c, err
}

// verifySignature verifies a signature and returns the caller who made it.
func (s *Service) verifySignature(v *authz.ReservedView, sig *Signature) (*Principal, error) {
	if err := sig.checkTime(v.Time / 1e9); err != nil {
		return nil, err
	}
	k, err := s.keyOfSignature(v, sig)
	if err != nil {
		return nil, err
	}
	if session := k.session; session != nil {
		if session.ExpiresAt <= v.Time/1e9 {
			return nil, newError(apierr.IAMTokenExpired, "The session token has expired", "get a new ephemeral key")
		}
		return s.callerOfClaims(v, callerKey{signer: session.AccessKeyID}, &session.Claims, session.Name)
	}

	c, err := s.accessKeyCaller(v, k.static)
	if err == nil {
		s.uses.noteCaller(c, v.Time)
	}
	return c, err
}

// A signerKey is the access key that a signature was made with. Exactly one of static and session is set.
type signerKey struct {
	secret  string
	static  *AccessKey
	session *credential.Session
}

// keyOfSignature verifies a signature and returns the key that made it. It does not check the signature's
// age. To prevent probing for keys, an unknown key takes the same time and causes the same error as a wrong
// signature.
func (s *Service) keyOfSignature(v *authz.ReservedView, sig *Signature) (signerKey, error) {
	data, err := s.dataKey(v)
	if err != nil || data == nil {
		return signerKey{}, orElse(err, signatureMismatch())
	}

	if sig.SessionToken != "" {
		session, secret, ok := data.sessions.OpenSession(sig.SessionToken)
		// The signature is verified first, so that a forged token takes as long as a genuine one.
		if !sig.isSignedWith(secret) || !ok || session.AccessKeyID != sig.AccessKeyID {
			return signerKey{}, signatureMismatch()
		}
		return signerKey{secret: secret, session: &session}, nil
	}

	k, secret, err := data.accessKey(v, credential.ParseAccessKeyID(sig.AccessKeyID))
	if err != nil {
		return signerKey{}, err
	}
	if !sig.isSignedWith(secret) || k.ID == decoyID {
		return signerKey{}, signatureMismatch()
	}
	return signerKey{secret: secret, static: k}, nil
}

// AuthenticateSignature verifies a signature and returns the caller who made it.
func (s *Service) AuthenticateSignature(ctx context.Context, sig *Signature, consistency authz.Consistency) (*Principal, error) {
	v, err := s.view(ctx, consistency)
	if err != nil {
		return nil, err
	}
	return s.signer(v, sig)
}

func signatureMismatch() *Error {
	return newError(apierr.SignatureMismatch, "the signature is wrong, or there is no such access key",
		"check the key ID, the secret key and the region, and that no proxy changes the request")
}

// accessKey returns a static key and its decrypted secret. If there is no usable key with this ID, it returns
// the decoy key, so that verification takes the same time either way. Callers must reject the decoy.
func (d *dataKey) accessKey(v *authz.ReservedView, id string) (*AccessKey, string, error) {
	record, ok := v.Record(accessKeyKey(id))
	if !ok {
		record = d.decoy
	}
	var k AccessKey
	if err := json.Unmarshal(record, &k); err != nil {
		return nil, "", internalError("read an access key", err)
	}
	// A key that was encrypted with a discarded data key counts as missing. Look up the empty ID, which never
	// exists, to get the decoy.
	if dataKeyID, _ := credential.SealedUnder(k.Sealed); dataKeyID != d.ID() && id != "" {
		return d.accessKey(v, "")
	}
	secret, err := d.Open(k.Sealed, accessKeyContext(k.ID))
	if err != nil {
		return nil, "", internalError("open an access key", err)
	}
	return &k, string(secret), nil
}

// accessKeyCaller returns the caller for a static key whose signature has been verified.
func (s *Service) accessKeyCaller(v *authz.ReservedView, k *AccessKey) (*Principal, error) {
	key := callerKey{signer: k.ID}
	if c := s.callers.find(v, key); c != nil {
		return c, nil
	}
	p := &Principal{
		Subject:   Subject{ServiceAccount, k.AccountID},
		KeyID:     k.ID,
		dependsOn: []authz.Requirement{{Kind: authz.RecordUnchanged, Record: accessKeyKey(k.ID)}},
	}
	if err := p.requireUsable(v, p.Subject); err != nil {
		return nil, err
	}
	return p, s.completeCaller(v, key, p)
}

// SignedChunk is one chunk, or the trailer, of a streaming upload that is signed with AWS
// Signature Version 4.
type SignedChunk struct {
	SHA256, Signature string // hexadecimal
	IsTrailer         bool
}

// emptySHA256 is the SHA-256 of the empty string, which AWS includes in the signed text of each chunk.
const emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// VerifyChunks checks that consecutive chunks of a request body were signed with the same key as the request
// itself. The signatures form a chain, so the caller must pass the signature that precedes chunks[0].
// VerifyChunks does not authenticate the caller or check the age of the request's signature, which may expire
// during a long upload.
func (s *Service) VerifyChunks(ctx context.Context, sig *Signature, previous string, chunks []SignedChunk) error {
	// Read the latest view. Another node may have accepted the request with a key that this node has not seen
	// yet.
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return err
	}
	k, err := s.keyOfSignature(v, sig)
	if err != nil {
		return err
	}
	day, scope := sig.scope()
	for _, c := range chunks {
		text := "AWS4-HMAC-SHA256-PAYLOAD" + scope + previous + "\n" + emptySHA256 + "\n" + c.SHA256
		if c.IsTrailer {
			text = "AWS4-HMAC-SHA256-TRAILER" + scope + previous + "\n" + c.SHA256
		}
		if !hmac.Equal([]byte(credential.SignV4(k.secret, day, sig.Region, sig.Service, text)), []byte(c.Signature)) {
			return newError(apierr.SignatureMismatch, "the signature of a chunk is wrong", "check that no proxy changes the body, and upload it again")
		}
		previous = c.Signature
	}
	return nil
}
