package cli

import (
	"context"
	"io"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/stats"
)

// A dataAge is a gRPC stats.Handler that notices answers from stale data. A node that has lost its
// leader can keep answering within --max-staleness. It then reports the age of its data in a header.
type dataAge struct {
	// seconds is the age that the latest stale answer reported, or 0 if there was none.
	seconds atomic.Int64
}

func (d *dataAge) HandleRPC(_ context.Context, s stats.RPCStats) {
	if h, ok := s.(*stats.InHeader); ok {
		for _, text := range h.Header.Get("pemba-data-age") {
			// A value that cannot be parsed counts as 0.
			seconds, _ := strconv.ParseInt(text, 10, 64)
			d.seconds.Store(seconds)
		}
	}
}

func (d *dataAge) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (d *dataAge) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (d *dataAge) HandleConn(context.Context, stats.ConnStats) {}

// note prints a warning if an answer came from stale data.
func (d *dataAge) note(w io.Writer) {
	if age := time.Duration(d.seconds.Load()) * time.Second; age > 0 {
		_ = Println(w, Caution.Text("note:"), " the answer is from data that is ", age,
			" old, because the node has no leader or no database; it can miss later changes")
	}
}
