package guard

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

// The unread body of a rejected request must not be parsed as the next request (request smuggling). Behind a
// proxy, the response to the smuggled request would go to another client.
func TestTranscode_DoesNotServeTheBodyOfARejectedRequest(t *testing.T) {
	withAndWithoutTLS(t, Config{}, func(s *Server) {
		s.Register(serviceWith("a.Service", func(context.Context) error { return nil }))
		s.Transcode(testTranscoding)
	}, func(t *testing.T, s *fixture) {
		c := s.connect(t, "http/1.1")
		write(t, c, fmt.Sprintf("POST /json/do HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n[%s",
			2<<20, strings.Repeat("{},", maxObjects+1)))
		responses := bufio.NewReader(c)
		rejected, err := http.ReadResponse(responses, nil)
		if err != nil {
			t.Fatal(err)
		}
		if text, err := io.ReadAll(rejected.Body); err != nil || !strings.Contains(string(text), "more than 200000 objects") {
			t.Errorf("got %s, %v, want an error about too many objects", text, err)
		}
		_, _ = io.WriteString(c, getPath) // fails if the server has closed the connection
		if next, err := http.ReadResponse(responses, nil); err == nil {
			t.Errorf("a request inside the body is answered with %s", next.Status)
		}
	})
}
