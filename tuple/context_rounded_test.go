package tuple

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"
)

type (
	claims      map[string]any
	namedFloat  float64
	floatAsText float64
	floatAsJSON float64
)

func (floatAsText) MarshalText() ([]byte, error)  { return []byte("text"), nil }
func (*floatAsJSON) MarshalJSON() ([]byte, error) { return []byte(`"json"`), nil }

func TestEncodeContext_MarksRoundedNumbers(t *testing.T) {
	const large = 1e18

	var deepest any = large
	for range maxContextDepth - 1 {
		deepest = &[]any{deepest}
	}

	for _, test := range []struct {
		value any
		want  string
	}{
		{float64(MaxExactInteger), `9007199254740991`},
		{float64(MaxExactInteger + 1), `9.007199254740992e+15`},
		{-large, `-1e+18`},
		{int64(large), `1000000000000000000`},
		{json.Number("1000000000000000001"), `1000000000000000001`},
		{float32(0.1), `0.1`},
		{float32(1 << 30), `1073741824`},
		{float32(large), `1e+18`},
		{namedFloat(large), `1e+18`},
		{new(large), `1e+18`},
		{[]float64{1, large, 2, large}, `[1,1e+18,2,1e+18]`},
		{[2]*float64{nil, new(large)}, `[null,1e+18]`},
		{[]any{nil, []byte("hi"), []any(nil), claims(nil), claims{}, large}, `[null,"aGk=",null,null,{},1e+18]`},
		{[]map[string]any{{"a": 1}, {"a": large, "b": 1}}, `[{"a":1},{"a":1e+18,"b":1}]`},
		{&claims{"a": nil, "b": large, "c": large}, `{"a":null,"b":1e+18,"c":1e+18}`},
		{map[int][]float64{1: {large}, 2: nil}, `{"1":[1e+18],"2":null}`},
		{deepest, strings.Repeat("[", maxContextDepth-1) + "1e+18" + strings.Repeat("]", maxContextDepth-1)},

		// encoding/json decides how these are encoded.
		{struct{ ID float64 }{large}, `{"ID":1000000000000000000}`},
		{floatAsText(large), `"text"`},
		{[]floatAsJSON{large}, `["json"]`},
		{json.RawMessage(`[1]`), `[1]`},
	} {
		context := map[string]any{"a": true, "v": test.value}
		before, _ := json.Marshal(context)

		want := `{"a":true,"v":` + test.want + `}`
		if got, err := EncodeContext(context); got != want || err != nil {
			t.Errorf("%T: got %s, %v, want %s", test.value, got, err, want)
		}
		if after, _ := json.Marshal(context); string(after) != string(before) {
			t.Errorf("%T: the caller's context changed from %s to %s", test.value, before, after)
		}
	}
}

func TestEncodeContext_RejectsWhatJSONCannotHold(t *testing.T) {
	// With two references, a walk that only limited its depth would take exponential time.
	cycle := map[string]any{"id": 1e18}
	cycle["left"] = cycle
	cycle["right"] = cycle

	var pointerCycle any
	pointerCycle = &pointerCycle

	for _, value := range []any{cycle, pointerCycle, math.NaN(), math.Inf(-1), func() {}} {
		if got, err := EncodeContext(map[string]any{"v": value}); err == nil {
			t.Errorf("%T: got %s, want an error", value, got)
		}
	}
}

func TestMarkRounded_DoesNotAllocateForOrdinaryContexts(t *testing.T) {
	context := map[string]any{
		"id":     int64(math.MaxInt64),
		"ip":     "10.0.0.1",
		"labels": map[string]string{"a": "b"},
		"now":    time.Unix(0, 0),
		"order":  map[string]any{"items": []any{1.5, nil}},
		"price":  1.5,
		"tags":   []string{"a"},
	}
	if got := testing.AllocsPerRun(100, func() { MarkRounded(context) }); got != 0 {
		t.Errorf("got %v allocations, want 0", got)
	}
}
