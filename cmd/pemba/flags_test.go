package main

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/server"
)

func TestByteSize_ReadsUnitsAndWritesThemBack(t *testing.T) {
	for _, c := range []struct {
		text string
		size int64
		back string
	}{
		{"0", 0, "0B"}, {"4096", 4096, "4KiB"}, {"64MiB", 64 << 20, "64MiB"}, {"1.5GiB", 3 << 29, "1.5GiB"},
		{"1 GB", 1e9, "1000000000"}, {"10B", 10, "10B"},
	} {
		var b byteSize
		if err := b.Set(c.text); err != nil {
			t.Errorf("%q: %v", c.text, err)
		}
		if int64(b) != c.size || b.String() != c.back {
			t.Errorf("%q is %d, written %s; want %d, %s", c.text, int64(b), b.String(), c.size, c.back)
		}
	}
	for _, text := range []string{"", "many", "-1", "1XB", "9999999TiB", "NaN"} {
		var b byteSize
		if err := b.Set(text); err == nil {
			t.Errorf("%q is accepted as %d", text, b)
		}
	}
}

func TestServeOptions_RefuseNegativeShutdownTimeout(t *testing.T) {
	for drain, fine := range map[time.Duration]bool{-1: false, 0: true, time.Second: true} {
		o := serveOptions{Config: server.Config{Addr: "127.0.0.1:1", AuditKeep: 1}, horizon: 1, auditSize: 64 << 20, drain: drain}
		if err := o.complete(func(string) bool { return false }); (err == nil) != fine {
			t.Errorf("%v: %v", drain, err)
		}
	}
}

// The zero value of a flag is often not the default of the configuration.
func TestServeOptions_ZeroMeansNone(t *testing.T) {
	for _, given := range []bool{false, true} {
		o := serveOptions{Config: server.Config{Addr: "127.0.0.1:1", AuditKeep: 1, Telemetry: server.TelemetryConfig{AdminAddr: "off"}}, horizon: 1, auditSize: 64 << 20}
		if err := o.complete(func(string) bool { return given }); err != nil {
			t.Fatal(err)
		}
		if o.ShutdownTimeout >= 0 || o.CacheSize < 0 != given || o.Telemetry.AdminOptional == given || o.Telemetry.AdminAddr != "" || o.MemoryLimit <= 0 {
			t.Errorf("given %v: %+v", given, o.Config)
		}
	}
}

func TestLogLevel_NamesTheAllowedValues(t *testing.T) {
	for text, want := range map[string]slog.Level{"debug": -4, "info": 0, "WARN": 4, "error": 8} {
		var l logLevel
		if err := l.Set(text); err != nil || l.Level() != want || l.String() != strings.ToLower(text) {
			t.Errorf("%s: %v, %v", text, l, err)
		}
	}
	for _, text := range []string{"loud", "info+2"} {
		root := newRoot(&app{})
		root.SetArgs([]string{"serve", "--log-level", text})
		err := root.Execute()
		if err == nil || !strings.Contains(err.Error(), "debug, info, warn or error") || strings.Contains(err.Error(), "slog") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
