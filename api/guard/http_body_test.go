package guard

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"testing"
)

// A request of a few bytes can announce a message of up to 4 GiB and never send it. The server must not
// allocate that memory.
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
				t.Errorf("%s %q: allocated %d bytes, want at most 64 MiB", c.media, c.body, took)
			}
		}
	})
}

// A length byte in a frame header can equal a quotation mark. That must not hide the following JSON objects
// from the counter.
func TestCheckFrames_CountsEachMessageOnItsOwn(t *testing.T) {
	frame := func(text string) string {
		return string(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(text)))) + text
	}
	const limit = 10
	eleven := strings.Repeat("{}", limit+1)
	for _, c := range []struct {
		name, body string
		format     BodyFormat
		isRejected bool
	}{
		{"the length is a quote", frame(fmt.Sprintf("%*s", '"', eleven)), bodyJSONFrames, true},
		{"the length is a brace", frame(fmt.Sprintf("%*s", '{', eleven[2:])), bodyJSONFrames, false},
		{"the previous message ends in a string", frame(`"\`) + frame(eleven), bodyJSONFrames, true},
		{"only the sum is too large", frame(eleven[:12]) + frame(eleven[12:]), bodyJSONFrames, true},
		{"the messages are binary", frame(eleven), bodyFrames, false},
	} {
		if err := checkFrames([]byte(c.body), c.format, limit); (err != nil) != c.isRejected {
			t.Errorf("%s: got %v, want refused = %v", c.name, err, c.isRejected)
		}
	}
}

func TestHandler_GetsTheBodyThatItDeclares(t *testing.T) {
	const maxBytes = 800 // allows 10 objects
	objects := "[" + strings.Repeat("{},", 10) + "{}]"
	withAndWithoutTLS(t, Config{MaxRequestBytes: maxBytes}, func(s *Server) {
		// The handler returns the body as the message of an error, which post reports.
		echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			read, err := io.ReadAll(r.Body)
			if err != nil || !bytes.Equal(read, Body(r.Context())) {
				t.Errorf("read %q, %v, want %q", read, err, Body(r.Context()))
			}
			w.WriteHeader(http.StatusTeapot)
			fmt.Fprintf(w, `{"message":%q}`, "got "+string(read))
		})
		for path, format := range map[string]BodyFormat{"/none": BodyNone, "/json": BodyJSON, "/other": BodyOther} {
			s.Handle(Handler{Pattern: path, Rule: writeRule, Body: format, Handler: echo})
		}
	}, func(t *testing.T, s *fixture) {
		for _, c := range []struct{ path, body, want string }{
			{"/none", "{}", "got "},
			{"/json", "{}", "got {}"},
			{"/json", objects, "REQUEST_TOO_LARGE/item_count"},
			{"/json", strconv.Quote(objects), "got " + strconv.Quote(objects)},
			{"/other", objects, "got " + objects},
			{"/other", strings.Repeat("x", maxBytes+1), "REQUEST_TOO_LARGE/byte_count"},
		} {
			if got := post(t, s, c.path, []byte(c.body), nil); got != c.want {
				t.Errorf("%s with %.40q: got %q, want %q", c.path, c.body, got, c.want)
			}
		}
	})
}
