package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/server"
)

func TestAdapters_MeasureEveryGoal(t *testing.T) {
	for name, goals := range adapters {
		t.Run(name, func(t *testing.T) {
			node, err := server.Open(t.Context(), server.Config{DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			defer node.Close()
			c := &comparison{options: parsed(t, append([]string{"--pemba", node.Addr()}, small...)...), log: io.Discard}
			c.adapter, c.token = name, ""
			defer func() { _ = c.end(context.Background()) }()
			var out bytes.Buffer
			if err = c.open(t.Context()); err == nil {
				err = c.measureGoals(t.Context(), &out)
			}
			// The run is too short for its ratios to mean anything, so a missed floor is not a failure.
			if err != nil && !errors.Is(err, errBelowFloor) {
				t.Fatal(err)
			}
			// Without --before, one goal is skipped and shows three dashes.
			if strings.Count(out.String(), "\n") != 1+len(goals) || strings.Count(out.String(), " - ") != 3 {
				t.Errorf("got\n%s", &out)
			}
		})
	}
}
