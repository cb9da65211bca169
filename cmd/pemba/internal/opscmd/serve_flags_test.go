package opscmd

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/server"
)

func TestServeOptions_RejectNegativeShutdownTimeout(t *testing.T) {
	for drain, ok := range map[time.Duration]bool{-1: false, 0: true, time.Second: true} {
		o := serveOptions{Config: server.Config{Addr: "127.0.0.1:1", AuditRetention: 1, HistoryRetention: 1}, auditMaxSize: 64 << 20, shutdownTimeout: drain}
		if err := o.complete(func(string) bool { return false }); (err == nil) != ok {
			t.Errorf("%v: %v", drain, err)
		}
	}
}

// In a flag, 0 means "none". In server.Config, it would mean the default, so it must be translated.
func TestServeOptions_ZeroMeansNone(t *testing.T) {
	for _, given := range []bool{false, true} {
		o := serveOptions{Config: server.Config{Addr: "127.0.0.1:1", AuditRetention: 1, HistoryRetention: 1, Telemetry: server.TelemetryConfig{AdminAddr: "off"}},
			auditMaxSize: 64 << 20}
		if err := o.complete(func(string) bool { return given }); err != nil {
			t.Fatal(err)
		}
		if o.ShutdownTimeout >= 0 || o.CacheSize < 0 != given || o.Telemetry.AdminOptional == given || o.Telemetry.AdminAddr != "" || o.MemoryLimit <= 0 {
			t.Errorf("given %v: %+v", given, o.Config)
		}
	}
}

func TestLogLevel_ParsesNamesInAnyCase(t *testing.T) {
	for text, want := range map[string]slog.Level{"debug": slog.LevelDebug, "info": slog.LevelInfo, "WARN": slog.LevelWarn, "error": slog.LevelError} {
		var got logLevel
		if err := got.Set(text); err != nil || got.Level() != want || got.String() != strings.ToLower(text) {
			t.Errorf("Set(%q): got level %v and error %v, want level %v", text, got, err, want)
		}
	}
}
