package transport

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// NewLogger returns a Raft logger that writes to logger. To reduce noise, it lowers info messages, routine
// warnings and errors, and recent duplicates to debug level.
func NewLogger(logger *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	l.RegisterSink(&raftLogger{logger: logger.With("from", "raft"), last: map[string]time.Time{}})
	return l
}

// raftLogger implements hclog.SinkAdapter.
type raftLogger struct {
	logger *slog.Logger

	mu sync.Mutex
	// last records when each message was last logged, so that duplicates can be detected. Raft repeats some
	// messages several times a second while a member is down. Messages are identified by their text and first
	// attribute, which usually names the member. Guarded by mu.
	last map[string]time.Time
}

// maxRecentMessages limits the messages that a raftLogger remembers.
const maxRecentMessages = 1000

// isDuplicate reports whether the message was logged within the last minute. If not, it records the message
// as logged now.
func (l *raftLogger) isDuplicate(msg string, args []any) bool {
	key := msg + fmt.Sprint(args[:min(2, len(args))]...)
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, ok := l.last[key]; ok && time.Since(last) < time.Minute {
		return true
	}
	if len(l.last) >= maxRecentMessages {
		clear(l.last)
	}
	l.last[key] = time.Now()
	return false
}

// demoted lists prefixes of messages that are logged at debug level, because
// they describe normal operation.
var demoted = []string{
	"heartbeat timeout reached",
	"no known peers, aborting election",
	"found temporary snapshot",
	"skipping application of old log",
	"failed to get previous log",        // a follower lags, and the leader is finding out how far
	"appendEntries rejected",            // the leader's message about a lagging follower
	"failed to decode incoming command", // a closed connection
	"peer has newer term",               // another node leads
	"rejecting pre-vote request since we have a leader",
	"rejecting pre-vote request since our last", // another follower has the newest log
}

// isRoutine reports whether err means that a snapshot was given up during normal operation. Raft wraps errors only as text.
func isRoutine(err error) bool {
	routine := []error{disk.ErrAbandoned, disk.ErrObsolete, raft.ErrLeadershipTransferInProgress}
	return slices.ContainsFunc(routine, func(cause error) bool { return strings.Contains(err.Error(), cause.Error()) })
}

// Accept writes one line.
func (l *raftLogger) Accept(_ string, level hclog.Level, msg string, args ...any) {
	slogLevel := slog.LevelDebug
	switch {
	case level == hclog.Warn:
		slogLevel = slog.LevelWarn
	case level == hclog.Error:
		slogLevel = slog.LevelError
	}

	for _, s := range demoted {
		if strings.HasPrefix(msg, s) {
			slogLevel = slog.LevelDebug
		}
	}
	for _, a := range args {
		if err, ok := a.(error); ok && isRoutine(err) {
			slogLevel = slog.LevelDebug
		}
	}
	if slogLevel > slog.LevelDebug && l.isDuplicate(msg, args) {
		slogLevel = slog.LevelDebug
	}

	if !l.logger.Enabled(context.Background(), slogLevel) {
		return
	}

	// An hclog.Format is a format string followed by its arguments, which slog does not understand.
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	l.logger.Log(context.Background(), slogLevel, msg, args...)
}
