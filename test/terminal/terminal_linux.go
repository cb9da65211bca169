package terminal

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Capture opens a pseudo-terminal of the given width and passes it to the write function. It returns the
// output. The function must finish all its writes before it returns.
func Capture(t testing.TB, columns int, write func(terminal *os.File)) string {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("open a pseudo-terminal: %v", err)
		}
	}

	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	defer screen.Close()
	fd := int(screen.Fd())
	check(unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	check(unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: uint16(columns)}))

	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	check(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	defer terminal.Close()

	output := make(chan []byte, 1)
	go func() { output <- readToMarker(screen) }()
	write(terminal)
	if _, err := terminal.WriteString(endMarker); err != nil {
		t.Fatalf("write to the pseudo-terminal: %v", err)
	}

	text, isComplete := strings.CutSuffix(string(<-output), endMarker)
	if !isComplete {
		t.Fatalf("reading the pseudo-terminal failed after %q", text)
	}
	return strings.ReplaceAll(text, "\r\n", "\n")
}

// endMarker follows the captured output. Closing the terminal is not a reliable signal, because Linux may
// report that to the reader before it has delivered the last writes.
const endMarker = "\x00end of the captured output\x00"

// readToMarker reads up to and including endMarker, or until a read fails.
func readToMarker(r io.Reader) (data []byte) {
	buffer := make([]byte, 4096)
	for {
		n, err := r.Read(buffer)
		data = append(data, buffer[:n]...)
		if err != nil || bytes.HasSuffix(data, []byte(endMarker)) {
			return data
		}
	}
}
