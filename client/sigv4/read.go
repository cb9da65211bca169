package sigv4

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

const (
	algorithm  = "AWS4-HMAC-SHA256"
	terminator = "aws4_request"
	timeFormat = "20060102T150405Z"
)

// ErrNotSigned reports that a request has no Signature Version 4 in its Authorization header or in its URL.
var ErrNotSigned = errors.New("the request is not signed with AWS Signature Version 4")

// Read extracts the signature from a request that a server has received, together with everything that
// pemba needs to verify it. Read does not verify the signature itself. It returns [ErrNotSigned] if the
// request has no signature, and another error if the signature is malformed.
//
// Call Read before anything, such as http.StripPrefix, changes the request. A proxy in front of the
// server must pass on the host and the path unchanged.
//
// Read replaces r.Body with a reader that verifies the content. If the content differs from its
// signature, length or checksums, that reader fails with [ErrBody] instead of reaching the end. So use
// the content only after you have read all of it. If the body has the encoding aws-chunked, Read
// decodes it and updates r.ContentLength and the headers to match.
//
// S3 clients state the hash of the body in a header. For other clients, Read reads the whole body to
// hash it, and fails if it is longer than [MaxBody].
//
// Read rejects uploads with signed chunks. Use [ReadWith] to accept them.
func Read(r *http.Request) (*iamv1.Signature, error) { return ReadWith(r, nil) }

// ReadWith extracts the signature from a request and replaces its body, as described at [Read], and also
// accepts uploads with signed chunks. Reading such a body calls access.VerifyChunks with the context of
// r, about once per 1,000 chunks and again at the end.
func ReadWith(r *http.Request, access ChunkVerifier) (*iamv1.Signature, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("read the query of a signed request: %w", err)
	}
	parsed, err := parseSignature(r, query)
	if err != nil {
		return nil, err
	}

	// The scope is KEY/DATE/REGION/SERVICE/aws4_request.
	scope := strings.Split(parsed.credential, "/")
	if len(scope) != 5 || scope[4] != terminator {
		return nil, errors.New("the credential of the signature must be KEY/DATE/REGION/SERVICE/aws4_request")
	}
	signedAt, err := time.Parse(timeFormat, parsed.date)
	if err != nil {
		return nil, errors.New("X-Amz-Date must be a time such as 20260314T150926Z")
	}
	if scope[1] != signedAt.Format("20060102") {
		return nil, errors.New("the credential of the signature is for another day than X-Amz-Date")
	}

	out := &iamv1.Signature{
		AccessKeyId:  scope[0],
		SessionToken: parsed.token,
		Signature:    parsed.signature,
		SignTime:     timestamppb.New(signedAt),
		Region:       scope[2],
		Service:      scope[3],
	}
	if parsed.expiresIn != 0 {
		out.ValidDuration = &durationpb.Duration{Seconds: parsed.expiresIn}
	}
	if err := checkFields(out); err != nil {
		return nil, err
	}

	texts, err := canonicalRequests(r, query, parsed, out.GetService())
	if err != nil {
		return nil, err
	}
	head := algorithm + "\n" + parsed.date + "\n" + strings.Join(scope[1:], "/") + "\n"
	out.StringToSign = head + hashOf(texts[0])
	if texts[1] != texts[0] {
		out.AlternativeStringToSign = head + hashOf(texts[1])
	}

	if err := replaceBody(r, parsed.body, out, access); err != nil {
		return nil, err
	}
	return out, nil
}

// checkFields returns an error if a field of s is missing, too long or has invalid characters. pemba would
// reject such a signature anyway.
func checkFields(s *iamv1.Signature) error {
	if !isDigest(s.GetSignature()) {
		return errors.New("the signature must have 64 hexadecimal digits")
	}
	for _, f := range []struct {
		name, value string
		maxLength   int
		isOptional  bool
	}{
		{name: "key ID", value: s.GetAccessKeyId(), maxLength: 64},
		{name: "region", value: s.GetRegion(), maxLength: 64},
		{name: "service", value: s.GetService(), maxLength: 64},
		{name: "session token", value: s.GetSessionToken(), maxLength: 4096, isOptional: true},
	} {
		isText := strings.IndexFunc(f.value, func(c rune) bool { return c <= ' ' || c > '~' }) < 0
		isMissing := f.value == "" && !f.isOptional
		if !isText || len(f.value) > f.maxLength || isMissing {
			return fmt.Errorf("the %s of the signature is not valid", f.name)
		}
	}
	return nil
}

// isDigest reports whether text has the 64 hexadecimal digits of a hash or signature.
func isDigest(text string) bool {
	sum, err := hex.DecodeString(text)
	return err == nil && len(sum) == sha256.Size
}

// signatureFields holds the parts of a signature, as the request's headers or URL give them.
type signatureFields struct {
	credential string
	headers    []string // the names of the signed headers
	signature  string
	date       string
	token      string
	// body is the value of X-Amz-Content-Sha256, or empty if the request has none.
	body string
	// expiresIn is the lifetime of a presigned URL in seconds, or 0 if the signature is in a header.
	expiresIn int64
}

func parseSignature(r *http.Request, query url.Values) (*signatureFields, error) {
	authorization, err := singleValue(r.Header.Values("Authorization"), "Authorization")
	if err != nil {
		return nil, err
	}
	fields, inHeader := strings.CutPrefix(authorization, algorithm+" ")
	inURL := query.Has("X-Amz-Signature")
	switch {
	case inHeader && inURL:
		return nil, errors.New("the request has a signature in its header and another in its URL")
	case inHeader:
		return parseHeaderSignature(r.Header, fields)
	case inURL:
		return parseURLSignature(r.Header, query)
	}
	return nil, ErrNotSigned
}

func parseHeaderSignature(h http.Header, fields string) (*signatureFields, error) {
	given := url.Values{}
	for field := range strings.SplitSeq(fields, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		given.Add(name, value)
	}
	var r fieldReader
	s := &signatureFields{
		credential: r.required(given, "Credential"),
		signature:  r.required(given, "Signature"),
		headers:    strings.Split(r.required(given, "SignedHeaders"), ";"),
		date:       r.required(url.Values(h), "X-Amz-Date"),
		token:      r.optional(url.Values(h), "X-Amz-Security-Token"),
		body:       r.optional(url.Values(h), "X-Amz-Content-Sha256"),
	}
	return s, r.err
}

func parseURLSignature(h http.Header, query url.Values) (*signatureFields, error) {
	var r fieldReader
	s := &signatureFields{
		credential: r.required(query, "X-Amz-Credential"),
		signature:  r.required(query, "X-Amz-Signature"),
		headers:    strings.Split(r.required(query, "X-Amz-SignedHeaders"), ";"),
		date:       r.required(query, "X-Amz-Date"),
		token:      r.optional(query, "X-Amz-Security-Token"),
		body:       cmp.Or(r.optional(query, "X-Amz-Content-Sha256"), r.optional(url.Values(h), "X-Amz-Content-Sha256")),
	}
	if got := r.required(query, "X-Amz-Algorithm"); r.err == nil && got != algorithm {
		return nil, errors.New("X-Amz-Algorithm must be " + algorithm)
	}
	const week = 7 * 24 * 60 * 60
	seconds, err := strconv.ParseInt(r.required(query, "X-Amz-Expires"), 10, 64)
	if r.err == nil && (err != nil || seconds < 1 || seconds > week) {
		return nil, errors.New("X-Amz-Expires must be 1 to 604800 seconds")
	}
	s.expiresIn = seconds
	return s, r.err
}

// A fieldReader reads headers or query parameters that may occur at most once. It keeps the first error
// in err.
type fieldReader struct{ err error }

func (r *fieldReader) optional(values url.Values, name string) string {
	value, err := singleValue(values[name], name)
	if r.err == nil {
		r.err = err
	}
	return value
}

func (r *fieldReader) required(values url.Values, name string) string {
	value := r.optional(values, name)
	if value == "" && r.err == nil {
		r.err = errors.New("the signed request has no " + name)
	}
	return value
}

func singleValue(values []string, name string) (string, error) {
	switch len(values) {
	case 0:
		return "", nil
	case 1:
		return values[0], nil
	}
	return "", fmt.Errorf("the request has %d values of %s", len(values), name)
}

// checkSignedHeaders returns an error unless the signature covers Host and all X-Amz- headers, which
// affect what the service does. The names of the signed headers must also be sorted and unique.
func (s *signatureFields) checkSignedHeaders(h http.Header) error {
	if !slices.IsSorted(s.headers) || len(slices.Compact(slices.Clone(s.headers))) != len(s.headers) {
		return errors.New("the names of the signed headers must be sorted and different")
	}
	if !slices.Contains(s.headers, "host") {
		return errors.New("the signature must cover the header host")
	}
	for name := range h {
		name = strings.ToLower(name)
		if strings.HasPrefix(name, "x-amz-") && !slices.Contains(s.headers, name) {
			return fmt.Errorf("the signature must cover the header %s", name)
		}
	}
	return nil
}
