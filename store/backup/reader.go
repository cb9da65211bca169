package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"filippo.io/age"

	"github.com/pemba-authz/pemba/internal/system/throttle"
	"github.com/pemba-authz/pemba/store"
)

var (
	// ErrCorrupt means that an archive is incomplete or was altered. No part of it may be used.
	ErrCorrupt = errors.New("the archive is corrupt")
	// ErrEncrypted means that an archive cannot be read without an identity.
	ErrEncrypted = errors.New("the archive is encrypted; reading it needs the identity of a recipient")

	errNotArchive = errors.New("this is not an archive of pemba")
)

// corruptionError returns a formatted error that wraps ErrCorrupt.
func corruptionError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCorrupt, fmt.Errorf(format, args...))
}

// A Reader reads an archive from a stream in a single pass. Its Read method returns the store snapshot
// that the archive contains. Read returns io.EOF only if the checksum of the whole archive is correct,
// so do not act on the data before then.
type Reader struct {
	Manifest Manifest
	// sealed yields the raw archive and verifies its checksum at the end.
	sealed *checksumReader
	// body yields the decrypted snapshot. It is nil if the archive is encrypted and there is no identity.
	body *bufio.Reader
}

// NewReader reads the manifest from r and returns a Reader for the rest. Without an identity, an
// encrypted archive can be verified but not read.
func NewReader(r io.Reader, identities ...age.Identity) (*Reader, error) {
	reader := &Reader{sealed: &checksumReader{in: bufio.NewReaderSize(r, 128<<10), sum: sha256.New()}}
	if err := checkMagic(reader.sealed.in); err != nil {
		return nil, err
	}
	in := bufio.NewReaderSize(reader.sealed, 64<<10)
	if err := reader.readHead(in); err != nil {
		return nil, reader.explain(err)
	}

	switch {
	case !reader.Manifest.Encrypted:
		reader.body = in
	case len(identities) == 0:
		return reader, nil
	default:
		plain, err := age.Decrypt(in, identities...)
		if err != nil {
			return nil, reader.explain(fmt.Errorf("decrypt the archive: %w", err))
		}
		reader.body = bufio.NewReaderSize(plain, 64<<10)
	}

	// The body begins with the complete manifest.
	full, _, err := readManifest(reader.body)
	if err != nil {
		return nil, reader.explain(err)
	}
	if !reader.Manifest.isSameArchive(&full) {
		return nil, corruptionError("its parts belong to different archives")
	}
	reader.Manifest = full
	return reader, nil
}

// checkMagic returns an error if the input does not start with the header of a supported archive format.
func checkMagic(in *bufio.Reader) error {
	// Peek a few extra bytes, because a future format may have a longer version number.
	head, err := in.Peek(len(magicStart) + 10)
	found, isArchive := store.ParseFormatLine(head, magicStart)
	switch {
	case isArchive:
		return formats.Check(found)
	case bytes.HasPrefix(head, []byte(magicStart)):
		return corruptionError("its first line has no format version")
	case err != nil && err != io.EOF:
		return err
	}
	return errNotArchive
}

// readHead reads the lines before the body.
func (r *Reader) readHead(in *bufio.Reader) error {
	magic, err := in.ReadBytes('\n')
	if err != nil {
		return err
	}
	var line []byte
	r.Manifest, line, err = readManifest(in)
	if err != nil {
		return err
	}

	want := sha256.Sum256(append(magic, line...))
	sum := make([]byte, hexSize+1)
	if _, err := io.ReadFull(in, sum); err != nil {
		return err
	}
	if string(sum) != hex.EncodeToString(want[:])+"\n" {
		return corruptionError("the checksum of its manifest does not match")
	}
	return nil
}

// readManifest reads one line and decodes it as a Manifest. It also returns the raw line.
func readManifest(in *bufio.Reader) (m Manifest, line []byte, err error) {
	for more := true; more; {
		part, err := in.ReadSlice('\n')
		line = append(line, part...)
		more = errors.Is(err, bufio.ErrBufferFull)
		if err != nil && !more {
			return m, nil, err
		}
		if len(line) > maxManifest {
			return m, nil, corruptionError("its manifest is too long")
		}
	}
	if err := json.Unmarshal(line, &m); err != nil {
		return m, nil, corruptionError("its manifest: %w", err)
	}
	return m, line, nil
}

// explain returns the root cause of a read error. It reads the rest of the archive to look for an underlying
// problem, such as a wrong checksum. If it finds one, it returns that error instead of err.
func (r *Reader) explain(err error) error {
	if _, sealErr := io.Copy(io.Discard, r.sealed); sealErr != nil {
		return sealErr
	}
	if errors.Is(err, io.EOF) {
		return corruptionError("it is truncated")
	}
	return err
}

// Read reads the next part of the snapshot.
func (r *Reader) Read(p []byte) (int, error) {
	if r.body == nil {
		return 0, ErrEncrypted
	}
	n, err := r.body.Read(p)
	if err == io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
		// The decrypted data may end before the archive does.
		if _, sealErr := io.Copy(io.Discard, r.sealed); sealErr != nil {
			err = sealErr
		}
	} else if err != nil {
		err = r.explain(err)
	}
	return n, err
}

// Verify reads the rest of the archive and returns nil if the whole archive is intact.
func (r *Reader) Verify() error {
	var rest io.Reader = r
	if r.body == nil {
		rest = r.sealed
	}
	_, err := io.Copy(new(throttle.Throttle), rest)
	return err
}

// A checksumReader yields an archive without its last line, which holds the checksum. If that line is
// missing or the checksum is wrong, Read returns an error instead of io.EOF.
type checksumReader struct {
	in  *bufio.Reader
	sum hash.Hash
	// err is the error that ended reading. All later reads return it.
	err error
}

func (r *checksumReader) Read(p []byte) (int, error) {
	if r.err != nil || len(p) == 0 {
		return 0, r.err
	}

	// Always hold back trailerSize bytes, because they may turn out to be the last line.
	limit := min(len(p), r.in.Size()-trailerSize)
	seen, err := r.in.Peek(limit + trailerSize)
	if n := len(seen) - trailerSize; n > 0 {
		copy(p, seen[:n])
		r.sum.Write(seen[:n])
		_, _ = r.in.Discard(n) // This cannot fail, because the bytes are buffered.
		return n, nil
	}

	r.err = err
	switch {
	case err != io.EOF:
		// The read failed, and r.err already holds the error.
	case !bytes.HasPrefix(seen, []byte(trailer)) || len(seen) < trailerSize:
		r.err = corruptionError("it is incomplete")
	case string(seen) != trailer+hex.EncodeToString(r.sum.Sum(nil))+"\n":
		r.err = corruptionError("its checksum does not match")
	}
	return 0, r.err
}
