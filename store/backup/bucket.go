package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	// partSize is the size of each part of an upload. One part at a time is held in memory. S3 allows
	// 10,000 parts per object.
	partSize = 32 << 20
	// s3Attempts is how many times a request is tried when it fails with transient errors.
	s3Attempts = 3
	// metadataTimeout limits requests to a cloud's instance metadata service, which supplies credentials.
	metadataTimeout = 5 * time.Second
)

// bucket is a Storage in an S3 bucket.
type bucket struct {
	core    minio.Core
	name    string
	prefix  string // empty, or ending with "/"
	timeout time.Duration
}

// openBucket returns the Storage at s3://BUCKET/PREFIX. It takes the region and the credentials from
// the environment, and sends no request.
func openBucket(location string, o Options) (*bucket, error) {
	name, prefix, _ := strings.Cut(strings.TrimPrefix(location, s3Scheme), "/")
	if name == "" {
		return nil, fmt.Errorf("%s: expected s3://BUCKET/PREFIX", location)
	}
	if err := s3utils.CheckValidBucketName(name); err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	if prefix != "" && !strings.HasSuffix(prefix, "/") {
		prefix += "/"
	}
	b := &bucket{name: name, prefix: prefix, timeout: cmp.Or(o.Timeout, time.Minute)}

	endpoint := cmp.Or(o.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com")
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") || strings.Trim(u.Path, "/") != "" {
		return nil, fmt.Errorf("S3 endpoint %q: expected a URL without a path, for example https://s3.example.com", endpoint)
	}

	client, err := minio.New(u.Host, &minio.Options{
		Secure:     u.Scheme == "https",
		Transport:  b.transport(),
		MaxRetries: s3Attempts,
		Region:     cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{}, &credentials.FileAWSCredentials{},
			&credentials.IAM{Client: &http.Client{Timeout: metadataTimeout}},
		}),
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", location, err)
	}
	b.core.Client = client
	return b, nil
}

// transport returns an HTTP transport that fails if a connection makes no progress for b.timeout.
// It does not limit the total time of a request, because large uploads take long.
func (b *bucket) transport() *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	dial := net.Dialer{Timeout: b.timeout}
	t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial.DialContext(ctx, network, addr)
		return &timedConn{c, b.timeout}, err
	}
	t.DisableCompression = true // Archives are already compressed.
	return t
}

// A timedConn is a connection with an idle timeout. Every read or write extends the deadline for both
// directions.
type timedConn struct {
	net.Conn
	timeout time.Duration
}

func (c *timedConn) Read(p []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

func (c *timedConn) Write(p []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (b *bucket) Path(name string) string { return s3Scheme + b.name + "/" + b.prefix + name }

// wrapError adds the operation and the object's location to err, and explains timeouts and missing
// credentials.
func (b *bucket) wrapError(verb, name string, err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = fmt.Errorf("the server did not respond for %v", b.timeout)
	}
	var rejected minio.ErrorResponse
	if errors.As(err, &rejected) && rejected.Code == minio.AccessDenied {
		if v, credErr := b.core.GetCreds(); credErr == nil && v.AccessKeyID == "" {
			err = errors.New("access denied, and there are no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
		}
	}
	return fmt.Errorf("%s %s: %w", verb, b.Path(name), err)
}

// Create uploads an object in parts. The object becomes visible only when the upload is complete.
func (b *bucket) Create(ctx context.Context, name string, write func(io.Writer) error) error {
	out, in := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(in)
		if err != nil {
			// Wrap the error, because minio-go treats a bare io.ErrUnexpectedEOF as the end of the object.
			_ = in.CloseWithError(fmt.Errorf("create the archive: %w", err))
		} else {
			in.Close()
		}
		written <- err
	}()

	// A size of -1 tells minio-go that the length is not known in advance.
	_, err := b.core.Client.PutObject(ctx, b.name, b.prefix+name, out, -1, minio.PutObjectOptions{
		PartSize:    partSize,
		ContentType: "application/octet-stream",
	})
	_ = out.CloseWithError(errUploadEnded)
	if writeErr := <-written; writeErr != nil && !errors.Is(writeErr, errUploadEnded) {
		err = writeErr
	}
	if err != nil {
		return b.wrapError("write", name, err)
	}
	return nil
}

// errUploadEnded is returned to the archive writer if the upload stops before the archive is complete.
var errUploadEnded = errors.New("the upload has ended")

func (b *bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	body, _, _, err := b.core.GetObject(ctx, b.name, b.prefix+name, minio.GetObjectOptions{})
	if err != nil {
		if b.prefix+name == "" || minio.ToErrorResponse(err).Code == minio.NoSuchKey {
			err = errors.New("there is no such archive; use one that \"pemba backup list\" prints")
		}
		return nil, b.wrapError("read", name, err)
	}
	return &object{body, b}, nil
}

// An object is the body of a download. It replaces timeout errors with a clearer message.
type object struct {
	io.ReadCloser
	bucket *bucket
}

func (o *object) Read(p []byte) (int, error) {
	n, err := o.ReadCloser.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = fmt.Errorf("the server did not respond for %v", o.bucket.timeout)
	}
	return n, err
}

func (b *bucket) List(ctx context.Context) ([]File, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the listing after an error
	var out []File
	for o := range b.core.Client.ListObjects(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix}) {
		if o.Err != nil {
			return nil, b.wrapError("list", "", o.Err)
		}
		if name := strings.TrimPrefix(o.Key, b.prefix); name != "" && !strings.HasSuffix(name, "/") {
			out = append(out, File{Name: name, Size: o.Size})
		}
	}
	return out, nil
}

func (b *bucket) Remove(ctx context.Context, name string) error {
	if err := b.core.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{}); err != nil {
		return b.wrapError("delete", name, err)
	}
	return nil
}
