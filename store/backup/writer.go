package backup

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"io"

	"filippo.io/age"

	"github.com/pemba-authz/pemba/store"
)

// An archive has the following parts:
//
//	pemba backup 5
//	MANIFEST              one line of JSON
//	SHA-256               the hexadecimal checksum of the two lines above
//	BODY                  the manifest line again, followed by the snapshot that store.Capture writes
//	pemba end SHA-256     the checksum of everything before this line
//
// In an encrypted archive, the body is an age file, and the first manifest omits the tenants.
const (
	magicStart  = "pemba backup "
	trailer     = "pemba end "
	hexSize     = 2 * sha256.Size
	trailerSize = len(trailer) + hexSize + 1
	// maxManifest is the maximum size of a manifest, in bytes. That is enough for 2.5 million tenants at 100
	// bytes each.
	maxManifest = 256 << 20
)

// formats lists the versions of the archive format. Manifest.Level selects the version to write.
var formats = store.Formats{1: 5}

// A Writer creates an archive from the store snapshot that is written to it.
type Writer struct {
	out  *checksumWriter
	body io.WriteCloser
}

// NewWriter writes the start of an archive, including the manifest m, to w. If there are recipients,
// it encrypts the body for them and sets Encrypted in the manifest. The caller must close the Writer,
// which does not close w.
func NewWriter(w io.Writer, m Manifest, recipients ...age.Recipient) (*Writer, error) {
	out := &checksumWriter{w, sha256.New()}
	m.Encrypted = len(recipients) > 0
	full, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("write manifest: %w", err)
	}

	// head is the unencrypted manifest. In an encrypted archive, it must not reveal the tenant names.
	head := full
	if m.Encrypted {
		m.Tuples = nil
		head, err = json.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("write manifest: %w", err)
		}
	}

	if _, err := fmt.Fprintf(out, "%s%d\n%s\n", magicStart, formats.At(m.Level), head); err != nil {
		return nil, err
	}
	if _, err := fmt.Fprintf(out, "%s\n", out.text()); err != nil {
		return nil, err
	}

	writer := &Writer{out: out, body: plainBody{out}}
	if m.Encrypted {
		writer.body, err = age.Encrypt(out, recipients...)
		if err != nil {
			return nil, fmt.Errorf("encrypt archive: %w", err)
		}
	}
	_, err = fmt.Fprintf(writer, "%s\n", full)
	return writer, err
}

// Write writes the next part of the snapshot.
func (w *Writer) Write(p []byte) (int, error) { return w.body.Write(p) }

// Close writes the final checksum. Readers reject an archive that lacks it.
func (w *Writer) Close() error {
	if err := w.body.Close(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w.out.w, "%s%s\n", trailer, w.out.text())
	return err
}

// checksumWriter computes the checksum of what passes through it.
type checksumWriter struct {
	w   io.Writer
	sum hash.Hash
}

func (w *checksumWriter) Write(p []byte) (int, error) {
	w.sum.Write(p)
	return w.w.Write(p)
}

// text returns the checksum so far, in hexadecimal.
func (w *checksumWriter) text() string { return hex.EncodeToString(w.sum.Sum(nil)) }

// plainBody is a body that is not encrypted.
type plainBody struct{ io.Writer }

func (plainBody) Close() error { return nil }
