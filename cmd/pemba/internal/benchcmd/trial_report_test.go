package benchcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/trial"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestTrialReport_GivesACommandThatExplainsTheDifference(t *testing.T) {
	check := trial.Query{Object: tuple.Object{Type: "doc", ID: "<b>"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "*"}}
	d := trial.Difference{Check: check, Query: check.String(), Tenant: "shop", Peer: trial.Denied, Pemba: trial.Allowed, Explanation: "yes: doc:<b>\u202e"}
	r := &trialReport{PembaAddr: "pemba.example.com:50051", Report: &trial.Report{Differences: []trial.Difference{d}}}
	if got, want := r.WhyCommand(d), "pemba why 'doc:<b>' view user:"+trial.Anybody+" --tenant shop --addr pemba.example.com:50051"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	path := filepath.Join(t.TempDir(), "trial.html")
	harness.NoError(t, renderPage(path, "trial.html", r))
	page := string(harness.Must(os.ReadFile(path)))
	if strings.Contains(page, "doc:<b>") || strings.Contains(page, "\u202e") || !strings.Contains(page, "Differences (1 check)") {
		t.Errorf("the page does not escape the ID, or does not count the differences:\n%s", page)
	}
}
