package cli

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/stats"
)

// dataAge is a stats.Handler that finds out whether answers come from old data: a node with
// --max-staleness that has lost its leader says so.
type dataAge struct{ seconds atomic.Int64 } // of the latest such answer, 0 = there was none

func (d *dataAge) HandleRPC(_ context.Context, s stats.RPCStats) {
	if h, ok := s.(*stats.InHeader); ok {
		for _, text := range h.Header.Get("pemba-data-age") {
			seconds, _ := strconv.ParseInt(text, 10, 64) // 0 = it cannot be read
			d.seconds.Store(seconds)
		}
	}
}

func (d *dataAge) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (d *dataAge) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (d *dataAge) HandleConn(context.Context, stats.ConnStats) {}

// note warns of old data.
func (d *dataAge) note(w io.Writer) {
	if age := time.Duration(d.seconds.Load()) * time.Second; age > 0 {
		fmt.Fprintf(w, "note: the answer is from data that is %v old, because the node has no contact with a leader; it can miss later changes\n", age)
	}
}
