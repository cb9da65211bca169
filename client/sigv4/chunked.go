package sigv4

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

const (
	decodedLength = "X-Amz-Decoded-Content-Length"

	// maxChunks limits the chunks in one call of VerifyChunks.
	maxChunks = 1000
	// maxTrailer limits the data after the last chunk, in bytes.
	maxTrailer = 1024
)

// A ChunkVerifier verifies the signatures of the chunks of an upload. iamv1.AccessServiceClient
// implements it.
type ChunkVerifier interface {
	VerifyChunks(context.Context, *iamv1.VerifyChunksRequest, ...grpc.CallOption) (*iamv1.VerifyChunksResponse, error)
}

// chunkReader decodes the encoding aws-chunked. See "Signature Calculations for the Authorization
// Header: Transferring Payload in Multiple Chunks" in the documentation of S3.
//
//	SIZE[;chunk-signature=SIGNATURE] CRLF DATA CRLF, repeated
//	0[;chunk-signature=SIGNATURE] CRLF
//	[NAME:CHECKSUM CRLF [x-amz-trailer-signature:SIGNATURE CRLF]] CRLF
//
// It must not be read after an error.
type chunkReader struct {
	encoded *bufio.Reader
	// remaining is the number of unread bytes in the current chunk.
	remaining int64
	// trailer is the checksum to verify after the last chunk, or nil if there is none.
	trailer *checksum

	// The remaining fields are nil if the chunks are not signed.

	// sum hashes the current chunk.
	sum hash.Hash
	// unverified collects the chunks whose signatures are not verified yet, ending with the current one.
	unverified *iamv1.VerifyChunksRequest
	verify     func(*iamv1.VerifyChunksRequest) error
}

// decodeChunks makes b decode the aws-chunked encoding of r's body as it reads.
func (b *checkedBody) decodeChunks(r *http.Request, payload string, signature *iamv1.Signature, access ChunkVerifier) (err error) {
	c := &chunkReader{encoded: bufio.NewReader(b.Reader)}
	if payload != unsignedChunks {
		if access == nil {
			return errors.New("this service does not accept uploads with signed chunks; sign the whole body or use " + unsigned)
		}
		c.sum = sha256.New()
		c.unverified = &iamv1.VerifyChunksRequest{Signature: signature, PreviousSignature: signature.GetSignature()}
		c.verify = func(chunks *iamv1.VerifyChunksRequest) error {
			_, err := access.VerifyChunks(r.Context(), chunks)
			return err
		}
	}

	if name := strings.Join(r.Header.Values("X-Amz-Trailer"), ","); name != "" {
		if payload == signedChunks {
			return errors.New("X-Amz-Trailer needs X-Amz-Content-Sha256 " + signedChunksTrailer)
		}
		c.trailer, err = newChecksum(strings.ToLower(name), "")
		if err != nil {
			return err
		}
		b.checksums = append(b.checksums, c.trailer)
	}
	b.Reader = c

	// The length of the decoded content is unknown unless a header states it.
	b.remaining = -1
	// The decoded length is optional, because boto3 omits it for streams.
	if values := r.Header.Values(decodedLength); len(values) > 0 {
		n, err := strconv.ParseUint(strings.Join(values, ","), 10, 63)
		if err != nil {
			return errors.New(decodedLength + " must be a number of bytes")
		}
		b.remaining = int64(n)
	}
	return nil
}

func (c *chunkReader) Read(p []byte) (int, error) {
	if c.remaining == 0 {
		if err := c.beginChunk(); err != nil {
			return 0, err
		}
		if c.remaining == 0 {
			return 0, c.finish()
		}
	}
	n, err := c.encoded.Read(p[:min(int64(len(p)), c.remaining)])
	if err != nil {
		return 0, readError(err)
	}
	if c.sum != nil {
		c.sum.Write(p[:n])
	}
	c.remaining -= int64(n)
	if c.remaining > 0 {
		return n, nil
	}
	// The data of a chunk is followed by CRLF.
	if rest, err := c.readLine(); err != nil {
		return 0, err
	} else if rest != "" {
		return 0, malformed("a chunk is longer than its size")
	}
	return n, c.endChunk()
}

// beginChunk reads the line before the data of a chunk.
func (c *chunkReader) beginChunk() error {
	line, err := c.readLine()
	if err != nil {
		return err
	}
	size, signature, isSigned := strings.Cut(line, ";chunk-signature=")
	n, err := strconv.ParseUint(size, 16, 63)
	wantsSignature := c.sum != nil
	if err != nil || isSigned != wantsSignature || (isSigned && !isDigest(signature)) {
		return malformed("a chunk has an invalid size or signature")
	}
	c.remaining = int64(n)
	if isSigned {
		c.unverified.Chunks = append(c.unverified.Chunks, &iamv1.SignedChunk{Signature: signature})
	}
	return nil
}

// endChunk records the hash of a signed chunk. Once maxChunks-2 chunks are pending, it verifies them. The two
// spare entries leave room for the final empty chunk and the trailer.
func (c *chunkReader) endChunk() error {
	if c.sum == nil {
		return nil
	}
	chunks := c.unverified.GetChunks()
	chunks[len(chunks)-1].Sha256 = hex.EncodeToString(c.sum.Sum(nil))
	c.sum.Reset()
	if len(chunks) != maxChunks-2 {
		return nil
	}
	return c.verifyChunks()
}

// verifyChunks sends the collected chunks to pemba to verify their signatures, and starts a new collection.
func (c *chunkReader) verifyChunks() error {
	collected := c.unverified
	if len(collected.GetChunks()) == 0 {
		return nil
	}
	c.unverified = &iamv1.VerifyChunksRequest{Signature: collected.GetSignature(), PreviousSignature: collected.Chunks[len(collected.Chunks)-1].GetSignature()}
	switch err := c.verify(collected); {
	case status.Code(err) == codes.Unauthenticated:
		return fmt.Errorf("%w: %w", ErrBody, err)
	case err != nil:
		return fmt.Errorf("verify the signatures of chunks: %w", err)
	}
	return nil
}

// finish reads what follows the last chunk. It returns io.EOF if all signatures are valid.
func (c *chunkReader) finish() error {
	if err := c.endChunk(); err != nil {
		return err
	}
	rest, err := io.ReadAll(io.LimitReader(c.encoded, maxTrailer+1))
	if err != nil {
		return readError(err)
	}
	// Be lenient about line endings and blank lines, which vary between clients.
	lines := strings.FieldsFunc(string(rest), func(c rune) bool { return c == '\r' || c == '\n' })
	if c.trailer != nil {
		lines, err = c.readTrailer(lines)
		if err != nil {
			return err
		}
	}
	if len(lines) > 0 || len(rest) > maxTrailer {
		return malformed("unexpected data follows the last chunk")
	}
	if err := c.verifyChunks(); err != nil {
		return err
	}
	return io.EOF
}

// readTrailer consumes the checksum line and, if chunks are signed, the signature line. It returns the
// remaining lines.
func (c *chunkReader) readTrailer(lines []string) ([]string, error) {
	// take consumes the next line, and returns its value if the line has the given name. Otherwise it returns
	// "".
	take := func(want string) string {
		if len(lines) == 0 {
			return ""
		}
		name, value, _ := strings.Cut(lines[0], ":")
		lines = lines[1:]
		if !strings.EqualFold(name, want) {
			return ""
		}
		return strings.TrimSpace(value)
	}
	c.trailer.want = take(c.trailer.name)
	if c.trailer.want == "" {
		return nil, malformed("the trailer " + c.trailer.name + " is missing")
	}
	if c.sum != nil {
		signature := take("x-amz-trailer-signature")
		if !isDigest(signature) {
			return nil, malformed("the trailer has no signature")
		}
		c.unverified.Chunks = append(c.unverified.Chunks,
			&iamv1.SignedChunk{Sha256: hashOf(c.trailer.name + ":" + c.trailer.want + "\n"), Signature: signature, Trailer: true})
	}
	return lines, nil
}

func (c *chunkReader) readLine() (string, error) {
	line, err := c.encoded.ReadSlice('\n')
	if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
		return "", readError(err)
	}
	text, ok := strings.CutSuffix(string(line), "\r\n")
	if !ok {
		return "", malformed("a line does not end with CRLF")
	}
	return text, nil
}

// readError replaces io.EOF and io.ErrUnexpectedEOF with an ErrBody error. A handler that uses
// io.ReadFull could otherwise mistake a truncated upload for the end of the content.
func readError(err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF { //nolint:errorlint // io.ReadFull returns these errors unwrapped
		return malformed("it ends before the last chunk")
	}
	return err
}

func malformed(why string) error {
	return fmt.Errorf("%w: invalid aws-chunked encoding: %s", ErrBody, why)
}
