package sigv4

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// MaxBody is the largest body, in bytes, that Read will buffer in memory. Read buffers a body only to hash
// it, which is needed when the request does not include the hash.
const MaxBody = 4 << 20

// ErrBody indicates that a request body does not match its signature, its declared length or its checksums.
// Reading the body returns an error that wraps ErrBody, so test for it with errors.Is.
var ErrBody = errors.New("the body is not the one that was signed")

// These are the values that the header X-Amz-Content-Sha256 can have instead of a hash.
const (
	unsigned            = "UNSIGNED-PAYLOAD"
	unsignedChunks      = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
	signedChunks        = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	signedChunksTrailer = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
)

// payloadHash returns the last line of the canonical request, which is the body's hash or a placeholder.
func payloadHash(r *http.Request, s *signatureFields, service string) (string, error) {
	switch {
	case s.body != "":
		return s.body, nil
	case s.expiresIn != 0 && service == s3:
		// S3 does not sign the body of a presigned URL.
		return unsigned, nil
	}
	return hashBody(r)
}

// hashBody reads r.Body and returns its SHA-256 hash in hexadecimal. It replaces r.Body with a copy, so
// that the handler can still read it.
func hashBody(r *http.Request) (string, error) {
	if r.Body == nil {
		return hashOf(""), nil
	}
	data, err := io.ReadAll(io.LimitReader(r.Body, MaxBody+1))
	if err != nil {
		return "", fmt.Errorf("read the body of a signed request: %w", err)
	}
	if len(data) > MaxBody {
		return "", fmt.Errorf("a signed body above %d bytes needs the header X-Amz-Content-Sha256", MaxBody)
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{bytes.NewReader(data), r.Body}
	return hashOf(string(data)), nil
}

// replaceBody wraps r.Body so that it decodes and verifies the content while it is read. payload is the
// value of X-Amz-Content-Sha256, or "" if the request has none.
func replaceBody(r *http.Request, payload string, signature *iamv1.Signature, access ChunkVerifier) error {
	checksums, err := headerChecksums(r)
	if err != nil {
		return err
	}
	body := &checkedBody{Reader: r.Body, checksums: checksums, remaining: r.ContentLength}
	if r.Body == nil {
		body.Reader = http.NoBody
	}

	encodings, isChunked := otherEncodings(r.Header)
	switch {
	case payload == unsignedChunks || payload == signedChunks || payload == signedChunksTrailer:
		isChunked = true
		if err := body.decodeChunks(r, payload, signature, access); err != nil {
			return err
		}
	case payload != "" && payload != unsigned && !isDigest(payload):
		return fmt.Errorf("X-Amz-Content-Sha256 %.60q is not supported; send the hash of the body or %s", payload, unsigned)
	case isChunked || r.Header.Get("X-Amz-Trailer") != "" || r.Header.Get(decodedLength) != "":
		return errors.New("a body with the encoding aws-chunked needs X-Amz-Content-Sha256 " + unsignedChunks + " or " + signedChunks)
	case isDigest(payload):
		body.checksums = append(body.checksums, &checksum{name: "x-amz-content-sha256", sum: sha256.New(), encode: hex.EncodeToString, want: payload})
	case len(checksums) == 0:
		// There is nothing to decode or to verify.
		return nil
	}

	length := body.remaining
	// Neither handlers nor net/http read an empty body, so verify it now.
	if length == 0 {
		if _, err := body.Read(nil); err != io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
			return err
		}
	}

	r.Body = body
	if isChunked {
		describeContent(r, length, encodings)
	}
	return nil
}

// otherEncodings returns the request's content encodings with aws-chunked removed. It also reports whether
// aws-chunked was present.
func otherEncodings(h http.Header) (others []string, isChunked bool) {
	all := strings.FieldsFunc(strings.Join(h.Values("Content-Encoding"), ","), func(c rune) bool { return c == ',' || c == ' ' || c == '\t' })
	others = slices.DeleteFunc(all, func(name string) bool { return strings.EqualFold(name, "aws-chunked") })
	return others, len(others) < len(all)
}

// describeContent rewrites the length and encoding headers of r, so that they describe the decoded
// content. A negative length is unknown.
func describeContent(r *http.Request, length int64, encodings []string) {
	r.ContentLength = length
	r.Header.Del("Content-Length")
	r.Header.Del("Content-Encoding")
	if length >= 0 {
		r.Header.Set("Content-Length", strconv.FormatInt(length, 10))
	}
	if len(encodings) > 0 {
		r.Header.Set("Content-Encoding", strings.Join(encodings, ","))
	}
}

// A checkedBody verifies a body while it is read. If the length or a checksum is wrong, the last Read
// returns an error that wraps ErrBody.
type checkedBody struct {
	io.Reader
	checksums []*checksum
	// remaining is the number of bytes still expected. It is negative if the length is unknown.
	remaining int64
	// err is the error that ended reading. All later reads return it.
	err error
}

func (b *checkedBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}

	if b.remaining >= 0 {
		p = p[:min(int64(len(p)), b.remaining)]
	}
	if len(p) > 0 {
		n, err = b.Reader.Read(p)
	}
	for _, c := range b.checksums {
		c.sum.Write(p[:n])
	}
	b.remaining -= int64(n)

	// Verify as soon as the last byte is read, because a caller that knows the length may not read again.
	if b.remaining == 0 && err == nil {
		_, err = io.ReadFull(b.Reader, make([]byte, 1))
		if err == nil {
			err = fmt.Errorf("%w: it is longer than announced", ErrBody)
		}
	}
	if err == io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
		err = b.verify()
	}

	b.err = err
	if err != nil && err != io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
		// Withhold the last bytes, so that a caller such as io.ReadFull cannot overlook the error.
		n = 0
	}
	return n, err
}

// verify checks the length and the checksums at the end of the body. It returns io.EOF if they are correct.
func (b *checkedBody) verify() error {
	if b.remaining > 0 {
		return fmt.Errorf("%w: it is shorter than announced", ErrBody)
	}
	for _, c := range b.checksums {
		if c.encode(c.sum.Sum(nil)) != c.want {
			return fmt.Errorf("%w: it does not match %s", ErrBody, c.name)
		}
	}
	return io.EOF
}

// Close does nothing, because net/http closes the original body after the handler returns. If the body were
// closed earlier, net/http could parse the unread bytes as the next request.
func (b *checkedBody) Close() error { return nil }
