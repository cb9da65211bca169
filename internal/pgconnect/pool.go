package pgconnect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// connectInterval is the delay between connection attempts. It limits the load on the server, which
	// starts a process for each attempt.
	connectInterval = 50 * time.Millisecond
	// rejectionDelay is the delay after a failed connection attempt, if the pool has other working
	// connections.
	rejectionDelay = time.Second
)

var errClosed = errors.New("the connections are closed")

// A Pool tries to keep a fixed number of connections to one server, and works with fewer if necessary.
// Connections are opened in the background. If the server rejects new connections, statements keep using the
// existing ones without delay. A Pool is safe for concurrent use.
type Pool struct {
	// The Urgent lane may use all connections. The Slow lane may use half of the open connections, and always
	// at least one.
	Urgent, Slow *Lane
	// renewing counts the outdated connections that are being tested for reuse.
	renewing *Lane

	connector *Connector
	onNotice  pgconn.NoticeHandler
	// wake notifies the fill goroutine that a connection has been closed.
	wake       chan struct{}
	stop       context.CancelFunc
	goroutines sync.WaitGroup

	// mu guards the remaining fields, and Lane.lent.
	mu sync.Mutex
	// idle holds the unused connections in FIFO order. Using them in turn keeps firewalls and servers from
	// closing any of them for inactivity.
	idle []*Conn
	// waiting holds the callers that are blocked in Acquire, oldest first.
	waiting []*waiter
	// isSearching is true while the pool looks for the primary after a failed commit. It is cleared when the
	// next connection attempt ends. Until then, idle connections are not handed out, because they may point
	// to the old primary.
	isSearching bool
	isClosed    bool
}

// A Lane is a view of a Pool for one class of statements. Each lane has its own connection limit.
type Lane struct {
	pool *Pool
	// lent counts the connections that are in use.
	lent int
}

// A waiter represents a blocked call to Acquire. Either conn or err is set before done is closed.
type waiter struct {
	lane *Lane
	done chan struct{}
	conn *Conn
	err  error
}

// NewPool returns a pool, which opens its connections in the background. onNotice has the same meaning as in
// Connect. The caller must close the pool.
func (c *Connector) NewPool(onNotice pgconn.NoticeHandler) *Pool {
	ctx, stop := context.WithCancel(context.Background())
	p := &Pool{connector: c, onNotice: onNotice, wake: make(chan struct{}, 1), stop: stop}
	p.Urgent = &Lane{pool: p}
	p.Slow = &Lane{pool: p}
	p.renewing = &Lane{pool: p}
	p.goroutines.Go(func() { p.fill(ctx) })
	return p
}

// Close closes the pool's idle connections. Connections that are in use are closed when they are released.
func (p *Pool) Close() {
	p.mu.Lock()
	p.isClosed = true
	p.dispatchLocked()
	p.mu.Unlock()
	p.stop()
	p.goroutines.Wait()
}

// Open returns the number of open connections in the pool.
func (p *Pool) Open() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.openLocked()
}

func (p *Pool) openLocked() int { return len(p.idle) + p.Urgent.lent + p.Slow.lent + p.renewing.lent }

// fill keeps the pool full by opening connections, one at a time, until ctx is done.
func (p *Pool) fill(ctx context.Context) {
	isShort := false
	for ctx.Err() == nil {
		var next <-chan time.Time
		if p.Open() < p.connector.poolSize {
			err := p.addConnection(ctx)
			next = time.After(connectInterval)
			open := p.Open()
			if err != nil && open > 0 && ctx.Err() == nil {
				next = time.After(rejectionDelay)
				if !isShort {
					p.connector.config.Log.Warn("failed to open another connection to the database", "open", open, "wanted", p.connector.poolSize, "err", OneLine(err))
				}
			}
			isShort = (isShort || (err != nil && open > 0)) && open < p.connector.poolSize
		}
		select {
		case <-next:
		case <-p.wake:
		case <-ctx.Done():
		}
	}
}

// addConnection makes one attempt to connect. If that fails and the pool has no connections, all waiting
// callers get the error.
func (p *Pool) addConnection(ctx context.Context) error {
	p.mu.Lock()
	hasOthers := p.openLocked() > 0
	wasSearching := p.isSearching
	p.mu.Unlock()
	conn, err := p.connector.connect(ctx, p.onNotice, hasOthers)

	p.mu.Lock()
	defer p.mu.Unlock()
	if wasSearching {
		p.isSearching = false
	}
	if err == nil {
		p.idle = append(p.idle, conn)
	} else if p.openLocked() == 0 {
		p.failWaitingLocked(err)
	}
	p.dispatchLocked()
	return err
}

func (p *Pool) failWaitingLocked(err error) {
	for _, w := range p.waiting {
		w.err = err
		close(w.done)
	}
	p.waiting = nil
}

// dispatchLocked hands idle connections to waiting callers. It first closes the unusable connections, and
// starts testing the outdated ones.
func (p *Pool) dispatchLocked() {
	p.idle = slices.DeleteFunc(p.idle, func(c *Conn) bool {
		switch pg := c.PgConn(); {
		case p.isClosed || pg.IsClosed() || pg.IsBusy() || pg.TxStatus() != 'I':
			c.Close()
			select {
			case p.wake <- struct{}{}:
			default:
			}
		case c.IsOutdated():
			p.renewing.lent++
			p.goroutines.Go(func() {
				c.renew()
				p.renewing.Release(c)
			})
		default:
			return false
		}
		return true
	})

	if p.isClosed {
		p.failWaitingLocked(errClosed)
	}

	p.waiting = slices.DeleteFunc(p.waiting, func(w *waiter) bool {
		if len(p.idle) == 0 || p.isSearching || (w.lane == p.Slow && p.Slow.lent >= max(1, p.openLocked()/2)) {
			return false
		}
		w.conn = p.idle[0]
		p.idle = slices.Delete(p.idle, 0, 1)
		w.lane.lent++
		close(w.done)
		return true
	})
}

// Acquire waits for a connection, which the caller must pass to Release or Abandon exactly once. It fails if
// ctx is done, or if the pool has no connection and cannot open one.
//
// Acquire gives up after 80% of the time until ctx's deadline, to leave time for the statement. Otherwise,
// under a long queue, every statement would start too late and time out. Each timeout makes the driver close
// a connection.
func (l *Lane) Acquire(ctx context.Context) (*Conn, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/5*4)
		defer cancel()
	}
	p := l.pool
	w := &waiter{lane: l, done: make(chan struct{})}
	p.mu.Lock()
	p.waiting = append(p.waiting, w)
	p.dispatchLocked()
	p.mu.Unlock()
	select {
	case <-w.done:
		return w.conn, w.err
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.waiting = slices.DeleteFunc(p.waiting, func(other *waiter) bool { return other == w })
	p.mu.Unlock()
	if w.conn != nil {
		l.Release(w.conn)
	}
	return nil, fmt.Errorf("wait for a connection: %w", ctx.Err())
}

// Release returns a connection to the pool.
func (l *Lane) Release(conn *Conn) { l.release(conn, false) }

// Abandon is like Release, but for a connection whose commit has failed; see Conn.Abandon.
//
// The pool's other connections stay open until it has found a different server. If it closed them right away,
// other programs could use up the server's connection slots.
func (l *Lane) Abandon(conn *Conn) {
	conn.Abandon()
	l.release(conn, true)
}

func (l *Lane) release(conn *Conn, hasFailed bool) {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	l.lent--
	p.idle = append(p.idle, conn)
	p.isSearching = p.isSearching || (hasFailed && !conn.IsOutdated())
	p.dispatchLocked()
}
