package cluster

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// raftLogger forwards Raft's log messages to slog. Info messages are logged at debug level. So are
// warnings and errors that are listed in demoted or that repeat a recent message.
type raftLogger struct {
	logger *slog.Logger
	name   string
	args   []any // the arguments that With has added
	recent *recentMessages
}

func newRaftLogger(logger *slog.Logger) hclog.Logger {
	return &raftLogger{logger: logger.With("from", "raft"), recent: &recentMessages{last: map[string]time.Time{}}}
}

// recentMessages finds messages that were logged less than a minute ago. Raft repeats some of them
// several times a second while a member does not answer.
type recentMessages struct {
	mu sync.Mutex
	// last is when each message was last logged. The key includes the message's first key-value pair,
	// which usually names the member. Guarded by mu.
	last map[string]time.Time
}

// maxRecentMessages limits the messages that recentMessages remembers.
const maxRecentMessages = 1000

// isRepeat reports whether the message was logged within the last minute. If not, it records the message
// as logged now.
func (r *recentMessages) isRepeat(msg string, args []any) bool {
	key := msg + fmt.Sprint(args[:min(2, len(args))]...)
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.last[key]; ok && time.Since(last) < time.Minute {
		return true
	}
	if len(r.last) >= maxRecentMessages {
		clear(r.last)
	}
	r.last[key] = time.Now()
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

// Log writes one line.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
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
	for _, a := range args { // Raft wraps errors only as text
		if err, ok := a.(error); ok && strings.Contains(err.Error(), errAbandoned.Error()) {
			slogLevel = slog.LevelDebug
		}
	}
	if slogLevel > slog.LevelDebug && l.recent.isRepeat(msg, args) {
		slogLevel = slog.LevelDebug
	}
	if !l.logger.Enabled(context.Background(), slogLevel) {
		return
	}
	if l.name != "" {
		msg = l.name + ": " + msg
	}
	// An hclog.Format is a format string followed by its arguments, which slog does not understand.
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	l.logger.Log(context.Background(), slogLevel, msg, args...)
}

func (l *raftLogger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *raftLogger) IsTrace() bool { return false }
func (l *raftLogger) IsDebug() bool { return l.logger.Enabled(context.Background(), slog.LevelDebug) }
func (l *raftLogger) IsInfo() bool  { return l.IsDebug() }
func (l *raftLogger) IsWarn() bool  { return true }
func (l *raftLogger) IsError() bool { return true }

func (l *raftLogger) ImpliedArgs() []any { return l.args }
func (l *raftLogger) Name() string       { return l.name }

func (l *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{logger: l.logger.With(args...), name: l.name, args: append(slices.Clip(l.args), args...), recent: l.recent}
}

func (l *raftLogger) Named(name string) hclog.Logger {
	if l.name != "" {
		name = l.name + "." + name
	}
	return l.ResetNamed(name)
}

func (l *raftLogger) ResetNamed(name string) hclog.Logger {
	return &raftLogger{logger: l.logger, name: name, args: l.args, recent: l.recent}
}

func (l *raftLogger) SetLevel(hclog.Level)  {}
func (l *raftLogger) GetLevel() hclog.Level { return hclog.Debug }

func (l *raftLogger) StandardLogger(o *hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l.StandardWriter(o), "", 0)
}

func (l *raftLogger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer { return lineWriter{l} }

// lineWriter logs each write.
type lineWriter struct{ l *raftLogger }

func (w lineWriter) Write(p []byte) (int, error) {
	w.l.Debug(strings.TrimRight(string(p), "\n"))
	return len(p), nil
}
