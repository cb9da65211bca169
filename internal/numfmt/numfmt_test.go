package numfmt

import "testing"

func TestFormats(t *testing.T) {
	for want, got := range map[string]string{
		"999":        Thousands(999),
		"1,000":      Thousands(999.6),
		"-123,456":   Thousands(-123456),
		"1 row":      Count(1, "row"),
		"1,251 rows": Count(1251, "row"),
		"1023 B":     Bytes(1023),
		"1 KiB":      Bytes(1024),
		"1.5 MiB":    Bytes(3 << 19),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
