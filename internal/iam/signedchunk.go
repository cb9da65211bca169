package iam

import (
	"context"
	"crypto/hmac"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// SignedChunk is a chunk of an upload, or its trailer.
type SignedChunk struct {
	SHA256, Signature string // hexadecimal
	IsTrailer         bool
}

const emptySHA256 = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// VerifyChunks returns an error unless the key that made the signature of a request has also signed
// these consecutive chunks of its body. previous is the signature before the first of them. It does
// not authenticate anybody: an upload may outlast its signature.
func (s *Service) VerifyChunks(ctx context.Context, g *Signature, previous string, chunks []SignedChunk) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest}) // another node may have authenticated a new key
	if err != nil {
		return err
	}
	secret, err := s.secretOf(v, g)
	if err != nil {
		return err
	}
	day, scope := g.scope()
	for _, c := range chunks {
		text := "AWS4-HMAC-SHA256-PAYLOAD" + scope + previous + "\n" + emptySHA256 + "\n" + c.SHA256
		if c.IsTrailer {
			text = "AWS4-HMAC-SHA256-TRAILER" + scope + previous + "\n" + c.SHA256
		}
		if !hmac.Equal([]byte(credential.SignV4(secret, day, g.Region, g.Service, text)), []byte(c.Signature)) {
			return newError(apierr.SignatureMismatch, "the signature of a chunk is wrong", "check that no proxy changes the body, and upload it again")
		}
		previous = c.Signature
	}
	return nil
}

// secretOf returns the secret key that has made a signature.
func (s *Service) secretOf(v *authz.ReservedView, g *Signature) (string, error) {
	data, err := s.dataKey(v)
	if err != nil {
		return "", err
	}
	if data == nil {
		return "", mismatch()
	}
	if g.SessionToken != "" {
		_, secret, ok := data.sessions.OpenSession(g.SessionToken)
		if !g.isSignedWith(secret) || !ok {
			return "", mismatch()
		}
		return secret, nil
	}
	k, secret, err := data.accessKey(v, credential.ParseAccessKeyID(g.AccessKeyID))
	if err != nil {
		return "", err
	}
	if !g.isSignedWith(secret) || k.ID == decoyID {
		return "", mismatch()
	}
	return secret, nil
}
