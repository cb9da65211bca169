package pglog

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
)

// cancelingWriter cancels a context when it receives a line of the log.
type cancelingWriter struct{ cancel context.CancelCauseFunc }

func (w cancelingWriter) Write(line []byte) (int, error) {
	w.cancel(errors.New(string(line)))
	return len(line), nil
}

func TestOpen_WaitsForASilentDatabaseAndSaysSo(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			conn.Close()
		}
	}()
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	log := slog.New(slog.NewTextHandler(cancelingWriter{cancel}, nil))
	_, err = Open(ctx, Config{URL: "postgres://ann:secret@" + listener.Addr().String() + "/pemba", Log: log})
	if err == nil || !strings.Contains(err.Error(), "waiting for the database") || strings.Contains(err.Error(), "secret") {
		t.Errorf("Open returned %v, want the cause of the context, which is a warning without the password", err)
	}
}

func TestLossTimeline_NeverGuessesALaterOne(t *testing.T) {
	for name, c := range map[string]struct {
		used                     int
		noticed, requested, want int64
	}{
		"no change":                {used: 1, want: 5},
		"one change":               {used: 2, want: 5},
		"two changes":              {used: 3},
		"two changes and a choice": {used: 3, requested: 4, want: 4},
		"noticed before a change":  {used: 3, noticed: 4, want: 4},
		"noticed on a later one":   {used: 3, noticed: 7, want: 5},
		"a choice below that":      {used: 3, noticed: 4, requested: 1, want: 1},
		"a choice above that":      {used: 3, noticed: 4, requested: 5},
		"a choice in the future":   {used: 1, requested: 6},
	} {
		r := &Recovery{Current: 5, Noticed: c.noticed, Timelines: make([]Timeline, c.used)}
		if got, err := r.LossTimeline(c.requested); got != c.want || (err == nil) != (c.want != 0) {
			t.Errorf("%s: got the timeline %d and the error %v, want %d", name, got, err, c.want)
		}
	}
}
