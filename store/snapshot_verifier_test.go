package store

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

func TestSnapshotVerifier_AcceptsOnlyTheIntactSnapshot(t *testing.T) {
	var file bytes.Buffer
	if _, err := New(Options{}).Capture().WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	intact := file.Bytes()
	verify := func(snapshot []byte, chunk int) error {
		var v SnapshotVerifier
		for part := range slices.Chunk(snapshot, chunk) {
			if _, err := v.Write(part); err != nil {
				return err
			}
		}
		return v.Close()
	}
	for chunk := 1; chunk <= len(intact); chunk++ {
		if err := verify(intact, chunk); err != nil {
			t.Fatalf("in chunks of %d bytes: %v", chunk, err)
		}
	}
	corrupt := [][]byte{append(bytes.Clone(intact), 0)}
	for i := range intact {
		corrupt = append(corrupt, intact[:i])
		for bit := range 8 {
			flipped := bytes.Clone(intact)
			flipped[i] ^= 1 << bit
			corrupt = append(corrupt, flipped)
		}
	}
	for _, snapshot := range corrupt {
		if err := verify(snapshot, 7); !errors.As(err, new(*CorruptError)) {
			t.Errorf("%q: got %v, want a CorruptError", snapshot, err)
		}
	}
}
