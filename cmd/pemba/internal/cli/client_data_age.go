package cli

import (
	"context"
	"io"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/stats"
)

// A dataAge is a gRPC stats.Handler that detects responses that are based on stale data. A node that has lost
// its leader keeps serving reads for up to --max-staleness, and reports the age of its data in a response
// header.
type dataAge struct {
	// seconds is the data age in the most recent stale response, or 0 if no response was stale.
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

// note prints a warning if a response was based on stale data.
func (d *dataAge) note(w io.Writer) {
	if age := time.Duration(d.seconds.Load()) * time.Second; age > 0 {
		_ = Println(w, Caution.Text("note:"), " the answer is from data that is ", age,
			" old, because the node has no leader or no database; it can miss later changes")
	}
}
