package cli

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/pemba-authz/pemba/audit/decisionlog"
)

// ReadDecisionLine parses one line of a decision log. If text is "-", it reads the line from standard input.
func ReadDecisionLine(ctx context.Context, stdio *IO, text string) (decisionlog.Line, error) {
	if text == "-" {
		in, err := stdio.Open(ctx, "-")
		if err != nil {
			return decisionlog.Line{}, err
		}
		defer in.Close()
		data, err := io.ReadAll(io.LimitReader(in, decisionlog.MaxLine))
		if err != nil {
			return decisionlog.Line{}, err
		}
		text = string(data)
	}
	text = strings.TrimSpace(text)
	if !strings.HasPrefix(text, "{") || strings.Contains(text, "}\n") {
		return decisionlog.Line{}, errors.New(`expected one line of a decision log, such as {"time":...}`)
	}
	return decisionlog.Parse(text)
}
