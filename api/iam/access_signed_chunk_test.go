package iam

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"hash"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"

	"github.com/pemba-authz/pemba/client/sigv4"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

type closableHash struct{ hash.Hash }

func (closableHash) Close() {}

// The test uses MinIO's client, which signs each 64 KiB chunk of an upload separately.
func TestVerifyChunks_AcceptsOnlyTheSignedBody(t *testing.T) {
	const chunk = 64 << 10
	s := openAdminSite(t)
	static := harness.Must(awscompatibility.NewAccessKeyServiceClient(s.conn).Create(s.ctx, &awscompatibility.CreateAccessKeyRequest{
		ServiceAccountId: s.AccountID,
	}))
	ephemeral := harness.Must(awscompatibility.NewTemporaryAccessKeyServiceClient(s.conn).CreateEphemeral(s.ctx,
		&awscompatibility.CreateEphemeralAccessKeyRequest{SessionName: "test"}))
	key := [3]string{static.GetAccessKey().GetKeyId(), static.GetSecret()}

	upload := func(content []byte, withTrailer bool, change func([]byte) []byte) error {
		t.Helper()
		r := harness.Must(http.NewRequestWithContext(s.service, http.MethodPut, "http://storage/b/k", bytes.NewReader(content)))
		if withTrailer {
			sum := sha256.Sum256(content)
			r.Trailer = http.Header{"x-amz-checksum-sha256": {base64.StdEncoding.EncodeToString(sum[:])}}
		}

		// Sign an upload so long ago that its signature has expired while the upload is in progress.
		r = signer.StreamingSignV4(r, key[0], key[1], key[2], "ru-central1", int64(len(content)), time.Now().UTC().Add(-time.Hour), closableHash{sha256.New()})
		if change != nil {
			r.Body = io.NopCloser(bytes.NewReader(change(harness.Must(io.ReadAll(r.Body)))))
		}

		if _, err := sigv4.ReadWith(r, s.access); err != nil {
			return err
		}
		got := make([]byte, r.ContentLength)
		_, err := io.ReadFull(r.Body, got)
		if err == nil && !bytes.Equal(got, content) {
			t.Errorf("%d bytes have changed", len(content))
		}
		return err
	}

	if err := upload(make([]byte, (maxChunks+1)*chunk), false, nil); err != nil {
		t.Error("more chunks than one call verifies:", err)
	}

	content := append(bytes.Repeat([]byte("x"), chunk), bytes.Repeat([]byte("y"), chunk)...)
	changeLastSignature := func(body []byte) []byte {
		copy(body[bytes.LastIndex(body, []byte("-signature"))+len("-signature="):], "0000000000000000")
		return body
	}

	for _, key = range [][3]string{key, {ephemeral.GetAccessKeyId(), ephemeral.GetSecret(), ephemeral.GetSessionToken()}} {
		for _, withTrailer := range []bool{false, true} {
			for _, size := range []int{0, 1, chunk + 1} {
				if err := upload(content[:size], withTrailer, nil); err != nil {
					t.Errorf("%d bytes, trailer %v: %v", size, withTrailer, err)
				}
			}

			for name, change := range map[string]func([]byte) []byte{
				"data":      func(body []byte) []byte { body[1000] = 'z'; return body },
				"signature": changeLastSignature,
				"order": func(body []byte) []byte {
					n := bytes.IndexByte(body, '\n') + 1 + chunk + 2
					return bytes.Join([][]byte{body[n : 2*n], body[:n], body[2*n:]}, nil)
				},
			} {
				if err := upload(content, withTrailer, change); !errors.Is(err, sigv4.ErrBody) {
					t.Errorf("changed %s, trailer %v: got %v, want ErrBody", name, withTrailer, err)
				}
			}
		}
	}

	key[1] = "another secret"
	if err := upload(content, false, nil); !errors.Is(err, sigv4.ErrBody) {
		t.Error("another secret:", err)
	}

	g := signedNow(static.GetAccessKey().GetKeyId(), static.GetSecret(), "")
	failed(t, errorOf(s.access.VerifyChunks(s.service, &pb.VerifyChunksRequest{Signature: g, PreviousSignature: g.GetSignature()})),
		"InvalidArgument INVALID_FIELD")
}
