//go:build linux

package histories

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc"

	pemba "github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

// subscribe watches all changes through the Go client library until ctx ends. The watch starts on the given
// home node, and the library may move it to other nodes. Every 10 to 30 seconds, subscribe moves it back to
// the home node.
func (c *client) subscribe(ctx context.Context, home *node) {
	w := &watchedChanges{name: "subscriber at " + home.grpc, first: c.last.rev}
	defer func() {
		w.ended = c.history.now()
		c.history.addWatched(w)
	}()
	for from := c.last.text; ctx.Err() == nil; {
		watchCtx, cancel := context.WithTimeout(ctx, time.Duration(10+c.rand.IntN(20))*time.Second)
		err := c.watchFrom(watchCtx, home, &from, w)
		endedByItself := watchCtx.Err() == nil
		cancel()
		if !endedByItself {
			continue
		}
		// A watch may end by itself only if the history retention is short and its token has expired.
		var e *pemba.Error
		if c.cluster.retention == 0 || !errors.As(err, &e) || e.Reason != pemba.ReasonConsistencyTokenExpired {
			c.history.violation("subscriber at %s: the watch ended: %v", home.grpc, err)
		}
		return
	}
}

// pinDuration is how long a new client can connect only to its home node. This makes its first
// streams start on that node.
const pinDuration = time.Second

// connect returns a Go client that knows the addresses of all nodes. For the first pinDuration, the client
// can reach only the given home node.
func (c *client) connect(home *node, options ...grpc.DialOption) (*pemba.Client, error) {
	began := time.Now()
	config := pemba.Config{DialOptions: append(options, grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		if addr != home.grpc && time.Since(began) < pinDuration {
			return nil, errors.New("only home is reached yet")
		}
		return c.cluster.reach(ctx, addr)
	}))}
	for _, n := range c.cluster.nodes {
		config.Addrs = append(config.Addrs, n.grpc)
	}
	return pemba.Dial(config)
}

// watchFrom runs one watch until it fails or ctx ends, and appends the revisions to w. The watch starts at
// the token *from, which is updated as revisions arrive.
func (c *client) watchFrom(ctx context.Context, home *node, from *string, w *watchedChanges) error {
	conn, err := c.connect(home)
	if err != nil {
		return err
	}
	defer conn.Close()

	for r, err := range conn.Watch(ctx, pemba.WatchRequest{StartToken: *from}) {
		if err != nil {
			return err
		}
		rev, err := revisionOf(r.ConsistencyToken)
		if err != nil {
			return err
		}
		*from = r.ConsistencyToken
		if len(r.Changes) == 0 {
			continue
		}

		changes := map[tuple.Key]content{}
		for _, ch := range r.Changes {
			changes[ch.Tuple.Key()] = content{}
			if !ch.Deleted {
				changes[ch.Tuple.Key()] = contentOf(ch.Tuple)
			}
		}
		w.revisions = append(w.revisions, revision{rev: rev, changes: changes})
		w.seen = append(w.seen, c.history.now())
	}
	return nil
}
