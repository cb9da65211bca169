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

// MaxBody is the longest body that Read reads itself, in bytes.
const MaxBody = 4 << 20

// ErrBody says that the body of a request is not the one that its client has signed or
// announced. Compare with errors.Is.
var ErrBody = errors.New("the body is not the one that was signed")

// Values of X-Amz-Content-Sha256 that are not a hash.
const (
	unsigned            = "UNSIGNED-PAYLOAD"
	unsignedChunks      = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
	signedChunks        = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	signedChunksTrailer = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
)

// payloadHash returns what the canonical request says about the body.
func payloadHash(r *http.Request, s *signatureFields, service string) (string, error) {
	switch {
	case s.body != "":
		return s.body, nil
	case s.expiresIn != 0 && service == s3:
		return unsigned, nil
	}
	return hashBody(r)
}

// hashBody reads the body, and replaces it with a copy.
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

// replaceBody makes r.Body return the decoded content and verify it. payload is the value of
// X-Amz-Content-Sha256, "" = none.
func replaceBody(r *http.Request, payload string, signature *iamv1.Signature, access ChunkVerifier) error {
	checksums, err := headerChecksums(r)
	if err != nil {
		return err
	}
	body := &checkedBody{Reader: r.Body, checksums: checksums, left: r.ContentLength}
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
		return nil
	}
	length := body.left
	// Neither handlers nor net/http read a body whose length is 0.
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

// otherEncodings returns the content encodings except aws-chunked, and whether that is among them.
func otherEncodings(h http.Header) (others []string, isChunked bool) {
	all := strings.FieldsFunc(strings.Join(h.Values("Content-Encoding"), ","), func(c rune) bool { return c == ',' || c == ' ' || c == '\t' })
	others = slices.DeleteFunc(all, func(name string) bool { return strings.EqualFold(name, "aws-chunked") })
	return others, len(others) < len(all)
}

// describeContent changes the headers of an encoded body to those of its content.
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

// checkedBody returns ErrBody instead of the end of a body with another length or checksum.
type checkedBody struct {
	io.Reader
	checksums []*checksum
	left      int64 // bytes to read; negative = unknown
	err       error // of all further reads
}

func (b *checkedBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}
	if b.left >= 0 {
		p = p[:min(int64(len(p)), b.left)]
	}
	if len(p) > 0 {
		n, err = b.Reader.Read(p)
	}
	for _, c := range b.checksums {
		c.sum.Write(p[:n])
	}
	b.left -= int64(n)
	if b.left == 0 && err == nil { // callers that know the length need not read up to io.EOF
		if _, err = io.ReadFull(b.Reader, make([]byte, 1)); err == nil {
			err = fmt.Errorf("%w: it is longer than announced", ErrBody)
		}
	}
	if err == io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
		err = b.verify()
	}
	if b.err = err; err != nil && err != io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
		n = 0
	}
	return n, err
}

// verify returns io.EOF if what has been read is the whole content.
func (b *checkedBody) verify() error {
	if b.left > 0 {
		return fmt.Errorf("%w: it is shorter than announced", ErrBody)
	}
	for _, c := range b.checksums {
		if c.encode(c.sum.Sum(nil)) != c.want {
			return fmt.Errorf("%w: it does not match %s", ErrBody, c.name)
		}
	}
	return io.EOF
}

// Close leaves the body to net/http, which closes it after the handler. If a body that net/http does
// not recognize were closed before its end, the rest would be served as the next request.
func (b *checkedBody) Close() error { return nil }
