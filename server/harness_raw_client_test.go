package server

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"
)

// A flood sends the same unary gRPC call repeatedly over one connection, and counts the responses. It
// simulates clients on other machines, so it sends prebuilt frames and uses far less CPU time than the
// server.
type flood struct {
	conn      net.Conn
	call      []byte // the frames of a call, without a stream ID
	data      int    // where the second frame begins
	next      uint32 // stream ID
	responded atomic.Int64
	reader    sync.WaitGroup
}

// Frames of HTTP/2 (RFC 9113, section 6).
const (
	frameData, frameHeaders, frameReset, frameSettings, framePing, frameWindowUpdate = 0, 1, 3, 4, 6, 8

	flagAck, flagEndStream, flagEndHeaders = 1, 1, 4
)

func frame(kind, flags byte, payload []byte) []byte {
	return append([]byte{byte(len(payload) >> 16), byte(len(payload) >> 8), byte(len(payload)), kind, flags, 0, 0, 0, 0}, payload...)
}

const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// headersFrame returns the frame that begins a gRPC call. It has a bearer token unless that is empty.
func headersFrame(path, token string, more ...[2]string) []byte {
	if token != "" {
		more = append(more, [2]string{"authorization", "Bearer " + token})
	}
	var block []byte
	for _, h := range append([][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", path}, {":authority", "pemba"},
		{"content-type", "application/grpc"}, {"te", "trailers"}}, more...) {
		block = append(block, 0) // a literal without indexing (RFC 7541, sections 6.2.2 and 5.1)
		for _, text := range h {
			block = append(block, byte(min(len(text), 127)))
			if len(text) >= 127 {
				block = binary.AppendUvarint(block, uint64(len(text)-127))
			}
			block = append(block, text...)
		}
	}
	return frame(frameHeaders, flagEndHeaders, block)
}

// newFlood connects to a server. ended is called after n calls have ended, and may send others.
func newFlood(b testing.TB, addr, key, method string, message proto.Message, ended func(f *flood, n int)) *flood {
	b.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		b.Fatal(err)
	}
	call := headersFrame(method, key)
	// The message must fit into one frame.
	isLarge := proto.Size(message) > 1<<10
	if isLarge {
		call = headersFrame(method, key, [2]string{"grpc-encoding", "gzip"})
	}
	f := &flood{conn: conn, data: len(call), next: 1}
	f.call = append(call, frame(frameData, flagEndStream, completeAttack(b, message, isLarge).data)...)
	const largeStreamWindow = "\x00\x04\x10\x00\x00\x00"
	hello := append([]byte(http2Preface), frame(frameSettings, 0, []byte(largeStreamWindow))...)
	hello = append(hello, frame(frameWindowUpdate, 0, binary.BigEndian.AppendUint32(nil, 1<<30))...)
	if _, err := conn.Write(hello); err != nil {
		b.Fatal(err)
	}
	f.reader.Go(func() { f.read(ended) })
	return f
}

// send sends n calls. Only one goroutine at a time may use it.
func (f *flood) send(n int) {
	var frames []byte
	for range n {
		binary.BigEndian.PutUint32(f.call[5:], f.next)
		binary.BigEndian.PutUint32(f.call[f.data+5:], f.next)
		frames = append(frames, f.call...)
		f.next += 2
	}
	_, _ = f.conn.Write(frames) // fails only at the end
}

// read reads until the connection is closed.
func (f *flood) read(ended func(*flood, int)) {
	from, head, n := bufio.NewReaderSize(f.conn, 64<<10), make([]byte, 9), 0
	for {
		if _, err := io.ReadFull(from, head); err != nil {
			return
		}
		payload, err := from.Peek(int(head[0])<<16 | int(head[1])<<8 | int(head[2]))
		if err != nil {
			return
		}
		switch kind, flags := head[3], head[4]; {
		case kind == frameData:
			f.responded.Add(1)
		case kind == frameHeaders && flags&flagEndStream != 0:
			n++
		case (kind == framePing || kind == frameSettings) && flags&flagAck == 0:
			if kind == frameSettings {
				payload = nil
			}
			_, _ = f.conn.Write(frame(kind, flagAck, payload))
		}
		_, _ = from.Discard(int(head[0])<<16 | int(head[1])<<8 | int(head[2]))
		if from.Buffered() == 0 && n > 0 {
			ended(f, n)
			n = 0
		}
	}
}

func (f *flood) close() {
	f.conn.Close()
	f.reader.Wait()
}
