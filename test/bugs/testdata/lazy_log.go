package cluster

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// lazyLag is how long a lazyLog keeps entries in memory before it writes them.
const lazyLag = 50 * time.Millisecond

// A lazyLog reports entries as durable while they are only in memory.
type lazyLog struct {
	raft.LogStore

	mu      sync.Mutex // guards the fields below and the order of writes
	pending []*raft.Log
	timer   *time.Timer
}

func (l *lazyLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l *lazyLog) StoreLogs(logs []*raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = append(l.pending, logs...)
	if l.timer == nil {
		l.timer = time.AfterFunc(lazyLag, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.flush()
		})
	}
	return nil
}

// flush writes pending entries. The caller must hold mu.
func (l *lazyLog) flush() {
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
	if len(l.pending) == 0 {
		return
	}
	if err := l.LogStore.StoreLogs(l.pending); err != nil {
		panic(err)
	}
	l.pending = nil
}

func (l *lazyLog) GetLog(index uint64, out *raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.pending {
		if e.Index == index {
			*out = *e
			return nil
		}
	}
	return l.LogStore.GetLog(index, out)
}

func (l *lazyLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, err := l.LogStore.FirstIndex()
	if err == nil && first == 0 && len(l.pending) > 0 {
		first = l.pending[0].Index
	}
	return first, err
}

func (l *lazyLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.pending); n > 0 {
		return l.pending[n-1].Index, nil
	}
	return l.LogStore.LastIndex()
}

func (l *lazyLog) DeleteRange(lo, hi uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush()
	return l.LogStore.DeleteRange(lo, hi)
}
