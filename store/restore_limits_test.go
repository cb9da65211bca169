package store

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// unpacked writes payload as a section, and reads and unpacks it again.
func unpacked(t *testing.T, kind sectionKind, payload []byte) *section {
	t.Helper()
	var file bytes.Buffer
	writer := newSectionWriter(&file, 1, pace.Never)
	writer.section(kind, payload)
	if err := writer.flush(); err != nil {
		t.Fatal(err)
	}
	_, frames, _ := bytes.Cut(file.Bytes(), []byte("\n"))
	s := new(section)
	if err := s.read(bytes.NewReader(frames)); err != nil {
		t.Fatal(err)
	}
	s.unpack()
	return s
}

func TestUnpack_RejectsMoreObjectsThanAWriterLists(t *testing.T) {
	const objects = 1_000_000
	// The section has one name, no shapes, objects with that name and an empty ID, no caveats and no versions.
	payload := binary.AppendUvarint([]byte{1, 1, 'a', 0}, objects)
	payload = append(payload, make([]byte, 2*objects+2)...)
	s := unpacked(t, sectionVersions, payload)
	if s.err == nil || !strings.Contains(s.err.Error(), "a list of 1000000 elements") {
		t.Errorf("%d bytes decode to %d objects with the error %v, want the list to be refused", len(s.packed), len(s.versions.objects), s.err)
	}
}

func TestUnpack_WorksInsideAndOutsideOfVirtualTime(t *testing.T) {
	check := func(t *testing.T) {
		if s := unpacked(t, sectionRecords, []byte("payload")); s.err != nil {
			t.Errorf("got the error %v, want none", s.err)
		}
	}
	synctest.Test(t, check)
	check(t)
}
