package store

import (
	"errors"
	"fmt"
	"sync"
	"testing"
)

func TestDropHistory_FreesAllDeadVersionsDuringWrites(t *testing.T) {
	s := ready(t)
	const keys, revisions = copyBatch, 20
	var dropping sync.WaitGroup
	for rev := uint64(2); rev <= revisions; rev++ {
		c := Command{Kind: KindWrite, Tenant: "default"}
		for i := range keys {
			c.Records = append(c.Records, RecordUpdate{Key: fmt.Sprint("key", i), Value: []byte{byte(rev)}})
		}
		apply(t, s, rev, c)
		dropping.Go(s.DropHistory)
	}
	dropping.Wait()
	if got, want := s.Stats().Records, ready(t).Stats().Records+keys; got != want {
		t.Errorf("got %d record versions, want %d", got, want)
	}
	if _, err := s.View("default", revisions-1); !errors.Is(err, ErrHorizon) {
		t.Errorf("got %v for an old revision, want %v", err, ErrHorizon)
	}
	if err := s.Verify(); err != nil {
		t.Error(err)
	}
}
