package audit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A member applies revisions, and passes them to its trail as package cluster does.
type member struct {
	t       *testing.T
	dir     string
	trail   *Trail
	applied uint64
	// synced is the revision of the last snapshot, and size is the size that the newest segment's file
	// had at that time.
	synced uint64
	size   int64
}

func (m *member) apply(until uint64) {
	for m.applied < until {
		m.applied++
		write(m.t, m.trail, m.applied)
	}
}

// snapshot makes everything durable.
func (m *member) snapshot() {
	if err := m.trail.Sync(); err != nil {
		m.t.Fatal(err)
	}
	m.synced, m.size = m.applied, m.openFile()
}

// openFile returns the size of the newest segment's file, or 0 if there is no such file.
func (m *member) openFile() (size int64) {
	files, err := filepath.Glob(filepath.Join(m.dir, "changes", "*"+openSuffix))
	for _, f := range files {
		info, statErr := os.Stat(f)
		if err = errors.Join(err, statErr); err == nil {
			size = info.Size()
		}
	}
	if err != nil {
		m.t.Fatal(err)
	}
	return size
}

// crash loses a part of what was not synced. Revisions since the last snapshot are applied again.
func (m *member) crash(r *rand.Rand) {
	after := m.t.TempDir()
	m.trail.changes.saving.Lock()
	err := os.CopyFS(after, os.DirFS(m.dir))
	m.trail.changes.saving.Unlock()
	closed(m.t, m.trail)
	m.dir = after
	files, globErr := filepath.Glob(filepath.Join(after, "changes", "*"+openSuffix))
	if size := m.openFile(); size > m.size {
		err = errors.Join(err, os.Truncate(files[0], m.size+r.Int64N(size-m.size)))
	}
	if err = errors.Join(err, globErr); err != nil {
		m.t.Fatal(err)
	}
	m.trail = open(m.t, after, Options{})
	m.trail.Restored(m.synced)
	until := m.applied
	m.applied = m.synced
	m.apply(until)
}

func (m *member) fill(all []*member) {
	var others []Reader
	for _, other := range all {
		if other != m {
			others = append(others, other.trail.ChangesPart)
		}
	}
	if err := m.trail.Fill(m.t.Context(), others); err != nil {
		m.t.Fatal(err)
	}
}

// All members have the same changes after any sequence of snapshots, crashes and gaps.
func TestTrail_IsCompleteAfterRandomFaults(t *testing.T) {
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 0))
		var all []*member
		for range 3 {
			dir := t.TempDir()
			all = append(all, &member{t: t, dir: dir, trail: open(t, dir, Options{})})
		}
		leader := all[0]
		for range 60 {
			m := all[r.IntN(len(all))]
			behind := leader.applied - m.applied
			switch r.IntN(9) {
			case 0, 1, 2:
				leader.apply(leader.applied + 1)
			case 3, 4:
				m.apply(m.applied + r.Uint64N(behind+1))
			case 5:
				m.snapshot()
			case 6: // it gets a snapshot of another member
				if behind > 0 {
					m.applied = leader.applied
					m.trail.Restored(m.applied)
					m.snapshot()
				}
			case 7:
				m.fill(all)
			case 8:
				m.crash(r)
			}
		}
		var want []string
		for rev := range leader.applied {
			want = append(want, fmt.Sprint(rev+1))
		}
		for _, m := range all {
			m.apply(leader.applied)
			m.fill(all)
			if got := read(t, m.trail, Query{Limit: 3}, nil); got != strings.Join(want, " ") {
				t.Errorf("seed %d: %s, want %v", seed, got, want)
			}
		}
		for _, m := range all {
			closed(t, m.trail)
		}
	}
}
