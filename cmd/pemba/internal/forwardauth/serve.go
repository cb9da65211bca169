package forwardauth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// reloadInterval is how often the routes file is read, and how soon a failed trial check is retried.
	reloadInterval = time.Second
	trialTimeout   = 5 * time.Second
	// trialID is the object ID and the subject ID of trial checks.
	trialID = "pemba-forward-auth-trial"
	// keepAliveGrace is how long idle connections stay open at shutdown. A gateway may be about to reuse one,
	// and closing it would fail that request.
	keepAliveGrace = 500 * time.Millisecond
)

// errNoKeys is wrapped by the error for a configuration whose issuer's keys cannot be fetched.
var errNoKeys = errors.New("check subject.jwt and the connection to the issuer")

// Serve handles subrequests on listener, and probes and metrics on admin, which may be nil. It reloads the routes file
// when the file changes or a signal arrives on reloads. When ctx ends, Serve finishes the requests in flight and returns
// nil. It fails if pemba rejects a route at startup. If pemba is unreachable instead, or the issuer's keys are
// unavailable, Serve stays unready and retries.
func (a *Authorizer) Serve(ctx context.Context, listener, admin net.Listener, reloads <-chan os.Signal) error {
	failures := make(chan error, 2)
	if admin != nil {
		defer a.start(admin, a.adminHandler(), failures)()
	}
	defer a.start(listener, closingAfter(ctx, a), failures)()
	defer a.isReady.Store(false)

	err := a.activate(ctx, a.config.Load())
	mayRecover := client.IsTemporary(err) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errNoKeys)
	if err != nil && !mayRecover && ctx.Err() == nil {
		return err
	}
	a.report(err)

	for {
		select {
		case <-ctx.Done():
			a.isReady.Store(false)
			_ = listener.Close() // New connections should go to another instance.
			a.sleep(keepAliveGrace)
			return nil
		case err := <-failures:
			return err
		case <-reloads:
			a.reload(ctx, false)
		case <-time.After(reloadInterval):
			a.reload(ctx, true)
		}
	}
}

// closingAfter wraps a handler so that its responses ask the client to reconnect once ctx has ended.
func closingAfter(ctx context.Context, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if ctx.Err() != nil {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// start serves handler in the background, and returns a function that shuts the server down gracefully.
func (a *Authorizer) start(listener net.Listener, handler http.Handler, failures chan<- error) (stop func()) {
	server := &http.Server{
		Handler:        handler,
		ReadTimeout:    10 * time.Second,
		MaxHeaderBytes: 256 << 10,
		ErrorLog:       slog.NewLogLogger(a.log.Handler(), slog.LevelWarn),
		// Gateways close idle connections sooner, so they never reuse one that is being closed.
		IdleTimeout: 5 * time.Minute,
		// Otherwise net/http itself would respond to "OPTIONS *" with 200.
		DisableGeneralOptionsHandler: true,
	}
	go func() { failures <- server.Serve(listener) }()
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), a.timeout+time.Second)
		defer cancel()
		if server.Shutdown(ctx) != nil {
			_ = server.Close() // Only stalled connections are left.
		}
	}
}

// reload activates the routes file if it has changed, or if the Authorizer is not ready yet. A periodic reload waits
// until it has read the same contents twice, because a half-written file could have a catch-all without its exceptions.
func (a *Authorizer) reload(ctx context.Context, isPeriodic bool) {
	current := a.config.Load()
	data, err := os.ReadFile(current.file)
	isSettled := !isPeriodic || string(data) == a.seen
	a.seen = string(data)
	if !isSettled {
		return
	}
	if err == nil && (a.seen != current.text || !a.isReady.Load()) {
		var next *Config
		if next, err = Parse(current.file, data); err == nil {
			a.setVerifier(next.Subject.JWT, current.Subject.JWT)
			err = a.activate(ctx, next)
		}
	}
	a.report(err)
}

// activate sends a trial check for each route of config that has a check, and fetches the keys of a new issuer. If
// nothing fails, it starts to use config.
func (a *Authorizer) activate(ctx context.Context, config *Config) error {
	for _, route := range config.Routes {
		if !route.hasCheck() {
			continue
		}
		trialCtx, cancel := context.WithTimeout(ctx, max(trialTimeout, a.timeout))
		_, err := a.client.Decide(trialCtx, client.Check{
			Object:     tuple.Object{Type: route.objectType, ID: trialID},
			Permission: route.Permission,
			Subject:    tuple.Subject{Type: config.Subject.Type, ID: trialID},
		})
		cancel()
		if err != nil {
			return config.errorAt(route.Line, fmt.Errorf("trial check for %q: %w", route.Match, err))
		}
	}

	// An outage of the current issuer must not block a reload, which may revoke access.
	if jwt := config.Subject.JWT; jwt != nil && !(a.isReady.Load() && jwt.hasSameKeys(a.config.Load().Subject.JWT)) {
		if err := jwt.issuer.FetchKeys(ctx, jwt.verifier); err != nil {
			return config.errorAt(config.subjectLine, fmt.Errorf("%w; %w", err, errNoKeys))
		}
	}

	if config.Subject.Header != "" {
		a.log.Warn("the subject comes from a header; unless the gateway overwrites it, anybody can impersonate anybody", "header", config.Subject.Header)
	}
	a.config.Store(config)
	a.isReady.Store(true)
	a.log.Info("loaded the routes", "file", config.file, "routes", len(config.Routes))
	return nil
}

// report records the result of loading the routes. It does not log the same error twice in a row.
func (a *Authorizer) report(err error) {
	if err == nil {
		a.reloadFailed.Set(0)
		a.loggedError = ""
		return
	}
	a.reloadFailed.Set(1)
	if err.Error() != a.loggedError {
		a.loggedError = err.Error()
		a.log.Error("failed to load the routes; any previous routes stay in use", "err", err)
	}
}
