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
