package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Save creates the named archive in storage, calling write to produce its content. It then reads the archive back
// to verify it, and removes it if it is invalid. Save returns the archive's size in bytes.
func Save(ctx context.Context, storage Storage, name string, write func(io.Writer) error) (int64, error) {
	var size int64
	err := storage.Create(ctx, name, func(w io.Writer) error { return write(&countingWriter{ctx: ctx, Writer: w, n: &size}) })
	if err != nil {
		return 0, err
	}
	if _, err := openIn(ctx, storage, name, Options{}); err != nil {
		err = fmt.Errorf("verify what was written: %w", err)
		return 0, errors.Join(err, storage.Remove(context.WithoutCancel(ctx), name))
	}
	return size, nil
}

// A countingWriter adds the number of bytes written to *n. Its writes fail once ctx has ended.
type countingWriter struct {
	ctx context.Context
	io.Writer
	n *int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	if err := context.Cause(c.ctx); err != nil {
		return 0, err
	}
	n, err := c.Writer.Write(p)
	*c.n += int64(n)
	return n, err
}

// An Entry describes an archive that List has found. Only its manifest has been verified.
type Entry struct {
	File
	Manifest Manifest
	// Err is set if the manifest could not be read.
	Err error
}

// List returns an entry for each file in storage whose name ends with ".backup", oldest first.
func List(ctx context.Context, storage Storage, o Options) ([]Entry, error) {
	files, err := storage.List(ctx)
	if err != nil {
		return nil, err
	}
	var out []Entry
	for _, f := range files {
		if !strings.HasSuffix(f.Name, nameSuffix) {
			continue
		}
		e := Entry{File: f}
		e.Manifest, e.Err = manifestOf(ctx, storage, f.Name, o)
		out = append(out, e)
	}
	slices.SortStableFunc(out, func(a, b Entry) int { return a.Manifest.Time.Compare(b.Manifest.Time) })
	return out, ctx.Err()
}

// manifestOf reads the manifest of an archive.
func manifestOf(ctx context.Context, storage Storage, name string, o Options) (Manifest, error) {
	r, err := (&Archive{storage: storage, name: name, options: o}).read(ctx)
	if err != nil {
		return Manifest{}, err
	}
	defer r.Close()
	return r.Manifest, nil
}
