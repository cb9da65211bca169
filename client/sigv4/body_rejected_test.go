package sigv4

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A handler closes a signed body that it has not read. The body must not be served as the next
// request.
func TestRead_ABodyThatIsClosedIsNotServed(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := Read(r); err != nil {
			t.Error(err)
		}
		r.Body.Close()
	}))
	defer server.Close()
	c, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	head, _, _ := strings.Cut(putObject, "\n\n")
	body := "GET / HTTP/1.1\nHost: localhost\nConnection: close\n\n" + strings.Repeat(" ", 1<<20)
	head = strings.Replace(head, "Content-Length: 21", fmt.Sprint("Content-Length: ", len(body)), 1)
	go func() { _, _ = io.WriteString(c, strings.ReplaceAll(head, "\n", "\r\n")+"\r\n\r\n"+body) }()
	responses, _ := io.ReadAll(c) // the connection may be reset while the body is sent
	if n := strings.Count(string(responses), "HTTP/1.1 "); n != 1 {
		t.Errorf("%d answers:\n%s", n, responses)
	}
}
