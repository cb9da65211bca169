package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// These limits on requests are documented in signature.proto.
const (
	maxChunks    = 1000
	digestLength = 64
)

// VerifyChunks verifies the chain of chunk signatures in the body of a streamed S3-style upload.
func (s *accessServer) VerifyChunks(ctx context.Context, r *pb.VerifyChunksRequest) (*pb.VerifyChunksResponse, error) {
	g, err := signatureOf(r.GetSignature())
	if err != nil {
		return nil, err
	}
	if len(r.GetPreviousSignature()) != digestLength {
		return nil, invalid("previous_signature", "it has the wrong length", "send 64 hexadecimal digits")
	}
	if n := len(r.GetChunks()); n == 0 || n > maxChunks {
		return nil, invalid("chunks", "there are none, or too many", "send 1 to 1,000 chunks")
	}
	var chunks []core.SignedChunk
	for i, c := range r.GetChunks() {
		if len(c.GetSha256()) != digestLength || len(c.GetSignature()) != digestLength {
			return nil, invalid(elementField("chunks", i), "its hash or signature has the wrong length", "send 64 hexadecimal digits")
		}
		chunks = append(chunks, core.SignedChunk{SHA256: c.GetSha256(), Signature: c.GetSignature(), IsTrailer: c.GetTrailer()})
	}
	if err := s.interceptor.iam.VerifyChunks(ctx, g, r.GetPreviousSignature(), chunks); err != nil {
		return nil, err
	}
	return &pb.VerifyChunksResponse{}, nil
}
