package sigv4

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"net/http"
	"strings"
	"sync"
)

const checksumPrefix = "x-amz-checksum-"

// nvmeTable returns the table for the polynomial of CRC-64/NVME, in reversed bit order.
var nvmeTable = sync.OnceValue(func() *crc64.Table { return crc64.MakeTable(0x9a6c9329ac4bc9b5) })

// algorithms maps the name of each supported checksum header or trailer to its hash function.
var algorithms = map[string]func() hash.Hash{
	"content-md5":                md5.New,
	checksumPrefix + "md5":       md5.New,
	checksumPrefix + "crc32":     func() hash.Hash { return crc32.NewIEEE() },
	checksumPrefix + "crc32c":    func() hash.Hash { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) },
	checksumPrefix + "crc64nvme": func() hash.Hash { return crc64.New(nvmeTable()) },
	checksumPrefix + "sha1":      sha1.New,
	checksumPrefix + "sha256":    sha256.New,
	checksumPrefix + "sha512":    sha512.New,
}

// A checksum is computed while a body is read, and compared at its end.
type checksum struct {
	// name is the header or trailer that carries the expected value.
	name   string
	sum    hash.Hash
	encode func([]byte) string
	want   string
}

func newChecksum(name, want string) (*checksum, error) {
	newHash, ok := algorithms[name]
	if !ok {
		return nil, fmt.Errorf("the checksum %.60q is not supported; use CRC32, CRC32C, CRC64NVME, SHA1 or SHA256", name)
	}
	return &checksum{name: name, sum: newHash(), encode: base64.StdEncoding.EncodeToString, want: want}, nil
}

// headerChecksums returns a checksum for each header of r that states a checksum of the body.
func headerChecksums(r *http.Request) ([]*checksum, error) {
	// In CompleteMultipartUpload, the checksum covers the whole object and not the request's body.
	isCompletion := r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
	var all []*checksum
	for name, values := range r.Header {
		name = strings.ToLower(name)
		suffix, isChecksum := strings.CutPrefix(name, checksumPrefix)
		isSetting := suffix == "algorithm" || suffix == "mode" || suffix == "type"
		coversBody := name == "content-md5" || (isChecksum && !isSetting && !isCompletion)
		if !coversBody {
			continue
		}
		c, err := newChecksum(name, strings.Join(values, ","))
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}
