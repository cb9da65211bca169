package cli

import (
	"context"
	"errors"
	"io"
	"testing"
)

func TestQueries_EndWithTheContextWhileInputIsOpen(t *testing.T) {
	r, w := io.Pipe()
	defer w.Close()
	go func() { _, _ = io.WriteString(w, "doc:a view user:ann\n") }()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var got []error
	for _, err := range (&IO{In: r}).Queries(ctx, "-") {
		got = append(got, err)
		cancel()
	}
	if len(got) != 2 || got[0] != nil || !errors.Is(got[1], context.Canceled) {
		t.Errorf("got %v", got)
	}
}
