package guard

import (
	"context"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"
)

// A request of a few bytes can announce a message of up to 4 GiB, which never comes. It must not
// take that memory.
func TestTranscode_DoesNotAllocateAnnouncedSizes(t *testing.T) {
	toMethod := testTranscoding
	toMethod.Patterns = map[string]Auth{"/a.Service/": AuthKey}
	withAndWithoutTLS(t, Config{}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(context.Context) error { return nil }))
		s.Transcode(toMethod)
	}, func(t *testing.T, s *fixture) {
		const announced = "\x00\x10\x00\x00\x00" // 256 MiB
		for _, c := range []struct{ media, encoding, body, want string }{
			{"application/grpc-web+json", "", "\x00\x00\x00\x00\x02{}", ""},
			{"application/grpc-web+json", "", announced, "incomplete"},
			{"application/grpc-web+json", "", "\x00\x00\x00\x00\x02{}" + announced, "incomplete"},
			{"application/grpc-web+proto", "gzip", announced, "incomplete"},
		} {
			r, err := http.NewRequest("POST", s.url+"/a.Service/Do", strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Content-Type", c.media)
			r.Header.Set("Grpc-Encoding", c.encoding)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			got, err := s.http.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			text, err := io.ReadAll(got.Body)
			got.Body.Close()
			runtime.ReadMemStats(&after)
			if err != nil || !strings.Contains(string(text), c.want) || (got.StatusCode == http.StatusOK) != (c.want == "") {
				t.Errorf("%s %q: got %d %q, %v, want %q", c.media, c.body, got.StatusCode, text, err, c.want)
			}
			if took := after.TotalAlloc - before.TotalAlloc; took > 64<<20 {
				t.Errorf("%s %q: took %d bytes of memory", c.media, c.body, took)
			}
		}
	})
}
