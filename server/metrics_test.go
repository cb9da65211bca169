package server

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pemba-authz/pemba/cluster/member"
)

func TestMetrics_HaveASampleForEachCauseOfAnAlarm(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		metricWriter{out}.alarms([]member.Alarm{{Cause: member.AlarmSlowDisk}})
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got, want := map[string]float64{}, map[string]float64{}
	for _, sample := range families[0].GetMetric() {
		got[sample.GetLabel()[0].GetValue()] = sample.GetGauge().GetValue()
	}
	for _, cause := range member.AlarmCauses() {
		want[string(cause)] = 0
	}
	want["slow_disk"] = 1
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
