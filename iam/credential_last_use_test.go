package iam

import (
	"testing"
	"time"
)

// lastUsed returns when the owner's key was last used, as the API shows it.
func (ti *testIAM) lastUsed() int64 {
	ti.t.Helper()
	k, err := ti.Key(ti.t.Context(), ti.owner, ti.KeyID)
	if err != nil {
		ti.t.Fatal(err)
	}
	return k.LastUsedAt
}

func TestLastUses_AreWrittenOnceAnHour(t *testing.T) {
	s := newTestIAM(t)
	first := s.clock.Load()
	if at := s.lastUsed(); at != 0 {
		t.Errorf("last use = %d before the times were written, want 0", at)
	}
	s.writeLastUses(t.Context())
	if at := s.lastUsed(); at != first {
		t.Errorf("used at %d, want %d", at, first)
	}
	before := s.now().Revision()
	s.clock.Add(int64(time.Minute))
	s.renew()
	s.writeLastUses(t.Context())
	if after := s.now().Revision(); after != before {
		t.Error("a second use in the same hour is written")
	}
	s.clock.Add(int64(time.Hour))
	s.renew()
	s.writeLastUses(t.Context())
	if at := s.lastUsed(); at != s.clock.Load() {
		t.Errorf("used at %d, want %d", at, s.clock.Load())
	}
}

// No time of last use is stored for a key that has been deleted in the meantime.
func TestLastUses_EndWithTheirKey(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	var ids []string
	for range 2 {
		k, err := s.AddKey(t.Context(), s.owner, a.ID, "", otherKeys().public)
		if err != nil {
			t.Fatal(err)
		}
		s.withKey(k.ID, a.ID, otherKeys())
		ids = append(ids, k.ID)
	}
	s.done(s.DeleteKey(t.Context(), s.owner, ids[0]))
	s.writeLastUses(t.Context())
	s.done(s.DeleteAccount(t.Context(), s.owner, a.ID))
	for _, id := range ids {
		if _, there := s.now().Record(lastUseKey(id)); there {
			t.Errorf("the last use of the deleted key %s is stored, want no record", id)
		}
	}
}
