//go:build external

package sdktest

import (
	"bytes"
	"cmp"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/client/sigv4"
	iamv1 "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// bucket is a service that stores uploads. It verifies them as the documentation of client/sigv4 advises.
type bucket struct {
	t      *testing.T
	access iamv1.AccessServiceClient

	mu      sync.Mutex                // guards the following
	parts   map[string]map[int][]byte // keyed by path, then by part number
	chunked map[string]bool           // paths that were uploaded with the encoding aws-chunked
}

func (b *bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength == 0 {
		w.Header().Set("Connection", "close")
	}
	data, err := b.read(r)
	if err != nil {
		b.t.Errorf("%s %s: %v", r.Method, r.URL, err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	if r.Method == http.MethodPost { // begins or completes a multipart upload
		_, _ = io.WriteString(w, "<Result><UploadId>1</UploadId></Result>")
		return
	}
	number, _ := strconv.Atoi(r.URL.Query().Get("partNumber"))
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.parts[r.URL.Path] == nil {
		b.parts[r.URL.Path] = map[int][]byte{}
	}
	b.parts[r.URL.Path][number] = data
	b.chunked[r.URL.Path] = r.Header.Get("X-Amz-Trailer") != ""
	w.Header().Set("ETag", `"1"`)
}

func (b *bucket) read(r *http.Request) ([]byte, error) {
	signature, err := sigv4.ReadWith(r, b.access)
	if err != nil {
		return nil, err
	}
	if _, err := b.access.Authenticate(r.Context(), &iamv1.AuthenticateRequest{Signature: signature}); err != nil {
		return nil, err
	}
	return io.ReadAll(r.Body)
}

// object returns what has been stored at a path.
func (b *bucket) object(path string) (data []byte, found, chunked bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(b.parts[path])) {
		data = append(data, b.parts[path][number]...)
	}
	return data, b.parts[path] != nil, b.chunked[path]
}

const botoScript = `
import boto3, sys
s3 = boto3.client("s3", endpoint_url=sys.argv[1])
for name in "empty", "small", "large":
    data = open(name, "rb").read()
    s3.put_object(Bucket="b", Key="boto/" + name, Body=data, Metadata={"note": "a \t tab"})
    s3.put_object(Bucket="b", Key="boto-crc32/" + name, Body=data, ChecksumAlgorithm="CRC32")
    s3.upload_file(name, "b", "boto-sha256/" + name, ExtraArgs={"ChecksumAlgorithm": "SHA256"})
`

// Newer versions of these S3 clients always send checksums in a trailer. The versions in Debian 12 do so
// only if they are given a checksum algorithm.
func TestUploads_ArriveUnchanged(t *testing.T) {
	c := start(t)
	b := &bucket{t: t, access: c.storage(t).access, parts: map[string]map[int][]byte{}, chunked: map[string]bool{}}
	server := httptest.NewTLSServer(b)
	defer server.Close()
	key, err := awsKeys(t, c.owner(t), c.ServiceAccountID)["static"].Retrieve(t.Context())
	harness.NoError(t, err)

	home, dir := t.TempDir(), t.TempDir()
	ca := filepath.Join(home, "ca.pem")
	harness.NoError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	files := map[string][]byte{"empty": nil, "small": []byte("5\r\nhello\r\n0\r\n\r\n"), "large": make([]byte, 20<<20)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(files["large"])
	for name, data := range files {
		harness.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	run := func(program string, args ...string) {
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir, cmd.Env = dir, []string{
			"PATH=/usr/bin:/bin", "HOME=" + home, "AWS_CA_BUNDLE=" + ca, "AWS_DEFAULT_REGION=ru-central1",
			"AWS_EC2_METADATA_DISABLED=true", "AWS_PAGER=", "AWS_MAX_ATTEMPTS=1",
			"AWS_ACCESS_KEY_ID=" + key.AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + key.SecretAccessKey,
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	aws := cmp.Or(os.Getenv("AWS_CLI"), "/usr/bin/aws")
	run(cmp.Or(os.Getenv("PYTHON"), "/usr/bin/python3"), "-I", "-c", botoScript, server.URL)
	run(aws, "--endpoint-url", server.URL, "s3", "cp", "--recursive", ".", "s3://b/cli/")
	for name := range files {
		run(aws, "--endpoint-url", server.URL, "s3api", "put-object", "--bucket", "b", "--key", "cli-sha1/"+name, "--body", name, "--checksum-algorithm", "SHA1")
	}

	for client, wantChunked := range map[string]bool{"boto": false, "boto-crc32": true, "boto-sha256": true, "cli": false, "cli-sha1": true} {
		for name, want := range files {
			got, found, chunked := b.object(fmt.Sprintf("/b/%s/%s", client, name))
			if !found || !bytes.Equal(got, want) || (wantChunked && !chunked) {
				t.Errorf("%s, %s: found %v, aws-chunked %v, %d bytes; want the %d of the file", client, name, found, chunked, len(got), len(want))
			}
		}
	}
}
