package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// DecisionLogConfig configures the decision log, which has one line of JSON for each check or list.
type DecisionLogConfig struct {
	// File is the path of the log, or "-" for standard output. If it is empty, decisions are not logged.
	File string

	// MaxSize limits the combined size of the log and its rotated copy (with the suffix ".1"), in bytes. The
	// default is 1 GiB, and the minimum is 64 KiB.
	MaxSize int64

	// Sample gives the fraction of lines to record for each decision, such as "allowed=0.01,denied=1".
	// By default, all lines are recorded.
	Sample string

	// Context adds each request's caveat context and contextual tuples to its line. They may
	// contain secrets.
	Context bool
}

func (c *DecisionLogConfig) validate() error {
	if _, err := decisionlog.ParseSample(c.Sample); err != nil {
		return fmt.Errorf("--decision-log-sample %q: %w", c.Sample, err)
	}
	if c.MaxSize != 0 && c.MaxSize < decisionlog.MinSize {
		return fmt.Errorf("--decision-log-max-size %d: use at least 64KiB", c.MaxSize)
	}
	return nil
}

// open opens the decision log, or returns nil if none is configured. c must have passed validate.
func (c *DecisionLogConfig) open(log *slog.Logger) (*decisionlog.Log, error) {
	config := decisionlog.Config{
		Context: c.Context,
		OnError: func(err error) {
			log.Warn("failed to write the decision log, so its lines are dropped", "err", err)
		},
	}
	config.Sample, _ = decisionlog.ParseSample(c.Sample)
	switch c.File {
	case "":
		return nil, nil
	case "-":
		return decisionlog.New(os.Stdout, config), nil
	}
	l, err := decisionlog.Open(c.File, cmp.Or(c.MaxSize, decisionlog.DefaultSize), config)
	if err != nil {
		return nil, fmt.Errorf("--decision-log: open %s: %w", c.File, system.RootCause(err))
	}
	return l, nil
}

// originOf returns the caller's name and the trace ID of a request, for the decision log.
func originOf(ctx context.Context) (caller, traceID string) {
	return guard.CallerOf(ctx).Name, telemetry.TraceID(ctx)
}
