package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"
)

// profile reads one CPU profile from pemba's admin listener during a run.
type profile struct {
	admin    string // host:port
	file     string
	recorded bool
	err      error
}

// record takes the profile during pemba's first measured run, and does nothing during all other runs.
func (p *profile) record(ctx context.Context, s *system, length time.Duration) {
	if p.recorded || s.name != "pemba" {
		return
	}
	p.recorded = true
	seconds := max(1, int(length.Seconds()))
	p.err = fetch(ctx, fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", p.admin, seconds), p.file)
	if p.err != nil {
		p.err = fmt.Errorf("take a profile: %w", p.err)
	}
}

// fetch downloads url to a file. It ignores the cancellation of ctx and uses its own timeout, because
// the profile arrives shortly after the run has ended.
func fetch(ctx context.Context, url, file string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, 200))
		return fmt.Errorf("%s: %s: %s", url, response.Status, text)
	}
	out, err := os.Create(file)
	if err != nil {
		return err
	}
	defer out.Close()
	if _, err := io.Copy(out, response.Body); err != nil {
		return err
	}
	return out.Close()
}
