package backup

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
)

// A Storage holds archives: a directory, or the objects with a prefix in an S3 bucket.
type Storage interface {
	// Create makes a file of what write writes. The file appears under its name when it is complete
	// and durable, and not at all after an error. A directory refuses to replace a file.
	Create(ctx context.Context, name string, write func(io.Writer) error) error
	// Open opens a file for reading. Reads fail when ctx ends.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List lists the files by name.
	List(ctx context.Context) ([]File, error)
	// Remove deletes a file.
	Remove(ctx context.Context, name string) error
	// Path returns the location of a file, as Open takes it.
	Path(name string) string
}

// A File is something in a place, not necessarily an archive.
type File struct {
	Name string
	Size int64 // in bytes
}

const s3Scheme = "s3://"

// IsS3 reports whether location is a bucket or in one.
func IsS3(location string) bool { return strings.HasPrefix(location, s3Scheme) }

// Split splits the location of a file into its place and its name.
func Split(location string) (storage, name string) {
	if !IsS3(location) {
		return filepath.Dir(location), filepath.Base(location)
	}
	if i := strings.LastIndexByte(location, '/'); i >= len(s3Scheme) {
		return location[:i], location[i+1:]
	}
	return location, ""
}

// OpenStorage returns the place at location: a directory or s3://BUCKET/PREFIX.
func OpenStorage(location string, o Options) (Storage, error) {
	if IsS3(location) {
		return openBucket(location, o)
	}
	if o.Endpoint != "" {
		return nil, fmt.Errorf("%s is not in a bucket, so the S3 endpoint has no effect; expected s3://BUCKET/PREFIX", location)
	}
	return directory(location), nil
}
