// Package pgconnect connects nodes and syncs to PostgreSQL. It reads the URL and its files again for each
// connection, finds the primary among several hosts, and keeps a fixed number of connections. See DESIGN.md.
package pgconnect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/internal/system"
)

// These are the default timeouts for connecting to one host. The URL's connect_timeout overrides them. The
// shorter one applies if the URL lists several hosts, to leave time for the next host when one is down.
const (
	onlyHostTimeout = 5 * time.Second
	eachHostTimeout = 2 * time.Second
)

// closeTimeout limits the time spent closing a connection gracefully.
const closeTimeout = time.Second

// renewTimeout limits the query that tests whether an outdated connection can be reused.
const renewTimeout = time.Second

// Config configures a Connector. Exactly one of URL and File is required.
type Config struct {
	// URL has the form postgres://USER:PASSWORD@HOST:PORT/DATABASE. It may list several hosts.
	URL string
	// File is the path of a file that contains the URL. A pipe is read only once.
	File string
	// Names holds the flag names to use in error messages. It defaults to the flags of "pemba serve".
	Names Names
	// Schema is set if the caller qualifies all table names with this schema. A URL with a different
	// search_path is then rejected.
	Schema string
	// HasPool is true if the caller uses NewPool. Otherwise a URL with pool_max_conns is rejected.
	HasPool bool
	// AcceptsStandby allows connections to a standby, for callers that only read. The URL's
	// target_session_attrs then selects the server.
	AcceptsStandby bool
	// Application is the default for application_name.
	Application string
	// Log, if set, receives a message when the URL file changes or becomes unusable.
	Log *slog.Logger
}

// Names holds the names of the flags and the environment variable that specify a database URL.
type Names struct{ URLFlag, FileFlag, Variable string }

// A Connector opens connections to the primary. It is safe for concurrent use.
type Connector struct {
	config   Config
	poolSize int

	// mu guards the remaining fields.
	mu sync.Mutex
	// url is the last valid URL. isFileInvalid is true while the URL file is invalid, so that the warning is
	// logged only once.
	url           string
	isFileInvalid bool
	// server is the host of the newest connection. The next attempt normally tries it first.
	server server
	// started is the server's start time as seen by the newest connection. It is set only for a Pool.
	started string
	// isSuspect is true if a connection to the current server was abandoned, so it may no longer be the primary.
	// The next connection attempt tries that server last.
	isSuspect bool
	// generation is incremented whenever the Connector may have switched servers. Connections from earlier
	// generations are outdated.
	generation uint64
}

// A server identifies one of the hosts in a URL, and the database on it.
type server struct {
	host, database string
	port           uint16
}

// New reads and validates the URL, but opens no connection. Its errors contain no part of the URL.
func New(config Config) (*Connector, error) {
	names := cmp.Or(config.Names, Names{URLFlag: "--database", FileFlag: "--database-url-file", Variable: "$PEMBA_DATABASE"})
	config.Names = names
	switch {
	case config.URL == "" && config.File == "":
		return nil, fmt.Errorf("the database is missing; use %s or %s, or set %s", names.FileFlag, names.URLFlag, names.Variable)
	case config.URL != "" && config.File != "":
		return nil, fmt.Errorf("%s and %s cannot be used together", names.URLFlag, names.FileFlag)
	}
	url, parsed, err := config.read()
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(config.File); err == nil && !info.Mode().IsRegular() {
		config.URL = url
		config.File = ""
	}
	config.Log = cmp.Or(config.Log, slog.New(slog.DiscardHandler))
	return &Connector{config: config, poolSize: parsed.poolSize, url: url}, nil
}

// read returns the current URL in both text and parsed form. If c.File is set, the URL is read from that
// file.
func (c *Config) read() (string, parsedURL, error) {
	url := strings.TrimSpace(c.URL)
	source := c.Names.URLFlag
	if c.File != "" {
		data, err := system.ReadFile(c.File)
		if err != nil && (strings.Contains(c.File, "://") || strings.ContainsAny(c.File, "@=")) {
			// Do not quote the file name. It looks like a URL, so it may contain a password.
			return "", parsedURL{}, fmt.Errorf("%s: the file cannot be read, and its name looks like a URL; use %s for a URL", c.Names.FileFlag, c.Names.URLFlag)
		}
		if err != nil {
			return "", parsedURL{}, fmt.Errorf("%s: %w", c.Names.FileFlag, err)
		}
		url = strings.TrimSpace(string(data))
		source = c.Names.FileFlag + " " + c.File
	}
	parsed, err := c.parse(url)
	if err != nil {
		return "", parsedURL{}, fmt.Errorf("%s: %w", source, err)
	}
	return url, parsed, nil
}

// PoolSize returns the number of connections that a Pool keeps. The size comes from the initial URL, and
// ignores later changes to the file.
func (c *Connector) PoolSize() int { return c.poolSize }

// reread returns the settings for a new connection. While the file is missing or invalid, it uses the last valid URL.
func (c *Connector) reread() (*pgx.ConnConfig, error) {
	url, parsed, err := c.config.read()
	c.mu.Lock()
	wasInvalid := c.isFileInvalid
	previous := c.url
	c.isFileInvalid = err != nil
	c.url = cmp.Or(url, previous)
	c.mu.Unlock()
	if err == nil {
		if url != previous {
			c.config.Log.Info("the database URL has changed")
		}
		return parsed.config, nil
	}
	parsed, previousErr := c.config.parse(previous)
	if previousErr != nil {
		return nil, &URLError{err}
	}
	if !wasInvalid {
		c.config.Log.Warn("keeping the previous database URL", "err", err)
	}
	return parsed.config, nil
}

// A URLError reports that the URL, or a file that it names, has become invalid. It contains no part of the
// URL.
type URLError struct{ error }

// Connect opens a connection to a server that accepts writes. The caller must close it. onNotice, which may
// be nil, receives the server's notices. The error may contain the user, the hosts and the database name. The
// connection prepares no named statements, so it works through PgBouncer.
//
// If a commit fails, the caller must call Conn.Abandon. After a failover, the old primary still claims to
// accept writes, and a failed commit is the only sign that it has been replaced.
func (c *Connector) Connect(ctx context.Context, onNotice pgconn.NoticeHandler) (*Conn, error) {
	return c.connect(ctx, onNotice, false)
}

// connect implements Connect. If staysOnServer is set, it tries only the most recently used host. The flag is
// ignored if a commit has failed on that host, or if the URL no longer lists it.
func (c *Connector) connect(ctx context.Context, onNotice pgconn.NoticeHandler, staysOnServer bool) (*Conn, error) {
	config, err := c.reread()
	if err != nil {
		return nil, err
	}
	servers := serversOf(config)
	c.applyDefaults(config, len(servers))
	config.OnNotice = onNotice

	c.mu.Lock()
	last := slices.Index(servers, c.server)
	wasSuspect := c.isSuspect
	generation := c.generation
	c.mu.Unlock()

	// Begin with the most recently used server, or try it last if it is suspect.
	switch {
	case last < 0:
	case wasSuspect:
		servers = slices.Concat(servers[last+1:], servers[:last+1])
	case staysOnServer:
		servers = servers[last : last+1]
	default:
		servers = slices.Concat(servers[last:], servers[:last])
	}

	var failures []error
	for _, s := range servers {
		conn, err := pgx.ConnectConfig(ctx, onlyServer(config, s))
		if err != nil {
			failures = append(failures, err)
			continue
		}

		started := ""
		if c.config.HasPool {
			started = startTime(ctx, conn, config.ConnectTimeout)
		}
		if conn.IsClosed() {
			failures = append(failures, fmt.Errorf("%s has not answered the first statement: %w", s.host, io.ErrUnexpectedEOF))
			continue
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		c.started = started
		if s != c.server || (wasSuspect && generation == c.generation) {
			c.server = s
			c.isSuspect = false
			c.generation++
		}
		return &Conn{Conn: conn, connector: c, server: s, generation: c.generation}, nil
	}
	return nil, errors.Join(failures...)
}

// startTime returns the start time of conn's server, or "" after an error. The start time distinguishes
// different servers behind one address.
func startTime(ctx context.Context, conn *pgx.Conn, timeout time.Duration) (started string) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = conn.QueryRow(ctx, `SELECT extract(epoch FROM pg_postmaster_start_time())::text`, pgx.QueryExecModeSimpleProtocol).Scan(&started)
	return started
}

func (c *Connector) applyDefaults(config *pgx.ConnConfig, servers int) {
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	if !c.config.AcceptsStandby {
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	if servers > 1 {
		config.ConnectTimeout = cmp.Or(config.ConnectTimeout, eachHostTimeout)
	}
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, onlyHostTimeout)
	config.RuntimeParams["client_encoding"] = "UTF8"
	config.RuntimeParams["application_name"] = cmp.Or(config.RuntimeParams["application_name"], c.config.Application, "pemba")
}

// attemptsOf returns the connection attempts that the driver would make. A host may appear twice, with and
// without TLS.
func attemptsOf(config *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}}, config.Fallbacks...)
}

func serversOf(config *pgx.ConnConfig) []server {
	var servers []server
	for _, a := range attemptsOf(config) {
		servers = append(servers, server{host: a.Host, port: a.Port, database: config.Database})
	}
	return slices.Compact(servers)
}

// onlyServer returns a copy of config that connects only to s.
func onlyServer(config *pgx.ConnConfig, s server) *pgx.ConnConfig {
	config = config.Copy()
	attempts := slices.DeleteFunc(attemptsOf(config), func(a *pgconn.FallbackConfig) bool { return a.Host != s.host || a.Port != s.port })
	config.Host = s.host
	config.Port = s.port
	config.TLSConfig = attempts[0].TLSConfig
	config.Fallbacks = attempts[1:]
	return config
}

// A Conn is a connection opened by a Connector. It is not safe for concurrent use.
type Conn struct {
	*pgx.Conn
	connector  *Connector
	server     server
	generation uint64
}

// Close closes the connection. It is safe to call more than once.
func (c *Conn) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = c.Conn.Close(ctx) // The socket is closed in any case.
}

// Abandon closes the connection after a failed commit or a timeout. The server may no longer be the primary, so the next
// connection tries the other hosts first. Several failures on the same server count as one.
func (c *Conn) Abandon() {
	c.Close()
	c.connector.mu.Lock()
	defer c.connector.mu.Unlock()
	if c.generation == c.connector.generation {
		c.connector.isSuspect = true
	}
}

// IsOutdated reports whether the Connector may have switched to a different server since c was opened. If so,
// the caller should close c.
func (c *Conn) IsOutdated() bool {
	c.connector.mu.Lock()
	defer c.connector.mu.Unlock()
	return c.generation != c.connector.generation
}

// IsSuspect reports whether c is outdated, or will be soon because another connection to its server was abandoned.
func (c *Conn) IsSuspect() bool {
	c.connector.mu.Lock()
	defer c.connector.mu.Unlock()
	return c.connector.isSuspect || c.generation != c.connector.generation
}

// renew tries to make an outdated connection reusable. It succeeds if the connection still works and points
// to the current server. Otherwise it closes the connection.
func (c *Conn) renew() {
	c.connector.mu.Lock()
	server := c.connector.server
	started := c.connector.started
	generation := c.connector.generation
	c.connector.mu.Unlock()
	if c.server == server && started != "" && startTime(context.Background(), c.Conn, renewTimeout) == started {
		c.generation = generation
	} else {
		c.Close()
	}
}

// OneLine formats an error from Connect as a single line. The original has one line for each host.
func OneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
