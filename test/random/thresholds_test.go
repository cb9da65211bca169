package random

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
)

func TestThresholds_AreAllDrawn(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	defaults := reflect.ValueOf(threshold.Default())
	for _, field := range reflect.VisibleFields(defaults.Type()) {
		isDrawn := false
		for i := 0; i < 100 && !isDrawn; i++ {
			drawn := reflect.ValueOf(threshold.Set{Tuning: Tuning(r), Truncation: Truncation(r)})
			isDrawn = !drawn.FieldByIndex(field.Index).Equal(defaults.FieldByIndex(field.Index))
		}
		if !isDrawn {
			t.Errorf("%s always has its default, want Tuning or Truncation to draw it", field.Name)
		}
	}
}
