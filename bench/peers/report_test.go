package main

import (
	"testing"
)

func TestReport_OmitsQuantilesOfTooFewRequests(t *testing.T) {
	if got := formatMicros(0) + formatCount(0); got != "" {
		t.Errorf("an absent figure is shown as %q", got)
	}
	if got := formatMicros(60e6); got != "a minute or more" {
		t.Errorf("the most that a histogram holds is shown as %q", got)
	}
}
