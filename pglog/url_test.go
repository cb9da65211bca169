package pglog

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
)

func TestParseURL_RefusesMisplacedPasswordsWithoutQuotingThem(t *testing.T) {
	for _, url := range []string{
		"postgres://ann:12/secret@db/pemba",
		"postgres://ann:x@secret@db/pemba",
		"postgres://ann:12?secret=@db/pemba",
		"postgres://ann:12#secret@db/pemba",
		"postgres://ann:%secret@db/pemba",
		"postgres://ann:secret/pemba",
		"postgres://ann@db/pemba&password=secret",
		"postgres://ann:secret@db/pemba?sslmode=wrong",
		"jdbc:postgresql://db/pemba?password=secret",
		"ann:secret@db/pemba?sslmode=disable",
		"host=db password=a secret port=5432",
	} {
		if err := CheckURL(url); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v for %s, want an error without the password", err, url)
		}
	}
	for _, url := range []string{"postgresql://ann:a%40b%2F=@db1:5432,db2:5433/pemba?sslmode=require", "postgres:///pemba?host=/run/postgresql"} {
		if err := CheckURL(url); err != nil {
			t.Errorf("got %v for %s, want no error", err, url)
		}
	}
}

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
