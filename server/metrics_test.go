package server

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pemba-authz/pemba/commitlog"
)

func TestMetrics_HaveASampleForEachCauseOfAnAlarm(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		raised := map[commitlog.AlarmCause]uint64{commitlog.AlarmSlowDisk: 1, commitlog.AlarmDiskFull: 2}
		metricWriter{out}.alarms([]commitlog.Alarm{{Cause: commitlog.AlarmSlowDisk}}, raised)
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	// The gauge comes first, because families are ordered by name.
	got, want := map[string][2]float64{}, map[string][2]float64{}
	for i, sample := range families[0].GetMetric() {
		got[sample.GetLabel()[0].GetValue()] = [2]float64{sample.GetGauge().GetValue(), families[1].GetMetric()[i].GetCounter().GetValue()}
	}
	for _, cause := range commitlog.AlarmCauses() {
		want[string(cause)] = [2]float64{}
	}
	want["slow_disk"] = [2]float64{1, 1}
	want["disk_full"] = [2]float64{0, 2}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
