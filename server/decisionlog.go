package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// DecisionLogConfig configures the decision log, which has one line of JSON for each check or list.
type DecisionLogConfig struct {
	// File is the name of the log, "-" = standard output. "" = there is none.
	File string

	// Size bounds File and its predecessor File+".1" together, in bytes. Default 1 GiB.
	Size int64

	// Sample is the share of lines to record by decision, such as "allowed=0.01,denied=1". "" = all.
	Sample string

	// Context also records context and contextual tuples, which may be secret.
	Context bool
}

func (c *DecisionLogConfig) validate() error {
	if _, err := decisionlog.ParseSample(c.Sample); err != nil {
		return fmt.Errorf("--decision-sample %q: %w", c.Sample, err)
	}
	if c.Size != 0 && c.Size < decisionlog.MinSize {
		return fmt.Errorf("--decision-log-size %d: use at least 64KiB", c.Size)
	}
	return nil
}

// open returns nil if there is no log. c is valid.
func (c *DecisionLogConfig) open(log *slog.Logger) (*decisionlog.Log, error) {
	config := decisionlog.Config{Context: c.Context, OnError: func(err error) {
		log.Warn("the decision log cannot be written, so its lines are dropped", "err", err)
	}}
	config.Sample, _ = decisionlog.ParseSample(c.Sample)
	switch c.File {
	case "":
		return nil, nil
	case "-":
		return decisionlog.New(os.Stdout, config), nil
	}
	l, err := decisionlog.Open(c.File, cmp.Or(c.Size, decisionlog.DefaultSize), config)
	if err != nil {
		return nil, fmt.Errorf("--decision-log: open %s: %w", c.File, system.RootCause(err))
	}
	return l, nil
}

// originOf is the function for authz.Options.Origin.
func originOf(ctx context.Context) (caller, traceID string) {
	return guard.AuditCaller(ctx).Name, telemetry.TraceID(ctx)
}
