// Package lsp is the language server behind "pemba lsp". It adapts the packages schema and validationfile to the Language
// Server Protocol. See DESIGN.md.
package lsp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"runtime"
	"runtime/debug"
	"sync"

	"go.lsp.dev/jsonrpc2"
	"go.lsp.dev/protocol"
	"go.lsp.dev/uri"
)

// Config configures Serve.
type Config struct {
	// Version is the version that the server reports to the editor.
	Version string
	// AllowExternalFiles has the same meaning as in validationfile.Options.
	AllowExternalFiles bool
	// Log receives internal errors and the errors of notifications, which have no response. It must not be nil.
	Log io.Writer
}

// ErrNoShutdown means that the editor sent "exit" without first sending "shutdown". In that case, the
// protocol requires exit status 1.
var ErrNoShutdown = errors.New("the editor did not request a shutdown before the exit")

// maxQueued limits the number of queued messages. The server stops reading while the queue is full.
const maxQueued = 1024

// A phase is a step in the protocol's lifecycle.
type phase int

const (
	starting phase = iota
	serving
	shutDown
)

// A server is one session with an editor. Its fields are owned by the goroutine that runs Serve. Test
// goroutines may use only s.logger, s.slots and s.finished.
type server struct {
	ctx     context.Context
	version string
	logger  *log.Logger
	conn    *conn
	phase   phase
	// hasProgress and hasWatchers are true if the editor supports progress indicators and file watchers,
	// respectively.
	hasProgress, hasWatchers bool

	workspace workspace
	// published holds the diagnostics last sent to the editor. isStale is true if they may be out of date.
	published map[uri.URI]report
	isStale   bool

	// For each validation file, running holds the test run in progress, and results holds the last completed
	// run.
	running, results map[uri.URI]*testRun
	runCount         int
	workers          sync.WaitGroup
	slots            slots
	finished         chan *testRun
}

// Serve runs the language server for one editor. It returns when the editor sends "exit", when the input
// stream ends, or when ctx is done. It returns an error if a stream fails or a message has an invalid header.
//
// When Serve returns, all tests and proofs have stopped, but a goroutine may still be blocked reading the
// input.
func Serve(ctx context.Context, in io.Reader, out io.Writer, config Config) error {
	ctx, cancel := context.WithCancel(ctx)
	s := &server{
		ctx:       ctx,
		version:   config.Version,
		logger:    log.New(config.Log, "pemba lsp: ", 0),
		conn:      newConn(in, out),
		workspace: workspace{allowExternalFiles: config.AllowExternalFiles, open: buffers{}, closed: map[string]*file{}, projects: map[*file]*project{}},
		running:   map[uri.URI]*testRun{},
		results:   map[uri.URI]*testRun{},
		published: map[uri.URI]report{},
		slots:     make(slots, max(1, runtime.GOMAXPROCS(0)/2)),
		finished:  make(chan *testRun),
	}
	defer s.workers.Wait()
	defer cancel()
	return s.loop()
}

func (s *server) loop() error {
	frames := make(chan []byte, maxQueued)
	var readErr error
	go func() {
		defer close(frames)
		readErr = s.conn.receive(s.ctx, frames)
	}()

	for s.conn.sendErr == nil {
		select {
		case <-s.ctx.Done():
			return s.ctx.Err()
		case r := <-s.finished:
			_ = s.catchPanic(func() error { s.finishTests(r); return nil })
		case frame, ok := <-frames:
			if !ok && errors.Is(readErr, io.EOF) {
				return nil
			}
			if !ok {
				return fmt.Errorf("read a message from the editor: %w", readErr)
			}

			isExit := s.handle(frame)
			if isExit && s.phase != shutDown {
				return ErrNoShutdown
			}
			if isExit {
				return nil
			}
		}

		// Handle all queued messages before updating the diagnostics, so that a burst of edits is checked
		// only once.
		if len(frames) == 0 {
			s.refresh()
		}
	}
	return fmt.Errorf("send a message to the editor: %w", s.conn.sendErr)
}

// refresh brings the editor's diagnostics up to date.
func (s *server) refresh() {
	if s.isStale {
		s.isStale = false
		_ = s.catchPanic(func() error { s.publish(); return nil })
	}
}

// catchPanic calls a function and returns its error. If the function panics, catchPanic logs the panic and
// returns it as an error, so that a bug does not end the session.
func (s *server) catchPanic(work func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("internal error: %v", p)
			s.logger.Printf("%v\n%s", err, debug.Stack())
		}
	}()
	return work()
}

// handle handles one message, and reports whether it is "exit".
func (s *server) handle(frame []byte) (isExit bool) {
	message, err := decode(frame)
	if err != nil {
		s.conn.reply(jsonrpc2.ID{}, nil, err)
		return false
	}
	switch m := message.(type) {
	case *jsonrpc2.Response:
		s.showProgress(m)
	case *jsonrpc2.Call:
		result, err := s.dispatch(m.Method(), m.Params())
		s.conn.reply(m.ID(), result, err)
	case *jsonrpc2.Notification:
		if handlers[m.Method()] == nil || s.phase != serving {
			return m.Method() == protocol.MethodExit
		}
		if _, err := s.dispatch(m.Method(), m.Params()); err != nil {
			s.logger.Printf("failed to handle %s: %v", m.Method(), err)
		}
	}
	return false
}

func (s *server) dispatch(method string, params []byte) (result any, err error) {
	switch {
	case s.phase == starting && method != protocol.MethodInitialize:
		return nil, jsonrpc2.NewError(jsonrpc2.ServerNotInitialized, `the first request must be "initialize"`)
	case s.phase == shutDown:
		return nil, jsonrpc2.NewError(jsonrpc2.InvalidRequest, "the server has shut down")
	case handlers[method] == nil:
		return nil, jsonrpc2.NewError(jsonrpc2.MethodNotFound, fmt.Sprintf("pemba does not support the method %q", method))
	}
	err = s.catchPanic(func() (err error) {
		result, err = handlers[method](s, params)
		return err
	})
	return result, err
}

// A handler handles a request or a notification.
type handler func(s *server, params []byte) (any, error)

var handlers = map[string]handler{
	protocol.MethodInitialize:                     decoding((*server).initialize),
	protocol.MethodInitialized:                    (*server).initialized,
	protocol.MethodShutdown:                       (*server).shutdown,
	protocol.MethodTextDocumentDidOpen:            decoding((*server).didOpen),
	protocol.MethodTextDocumentDidChange:          decoding((*server).didChange),
	protocol.MethodTextDocumentDidSave:            decoding((*server).didSave),
	protocol.MethodTextDocumentDidClose:           decoding((*server).didClose),
	protocol.MethodWorkspaceDidChangeWatchedFiles: decoding((*server).didChangeWatchedFiles),
	protocol.MethodWindowWorkDoneProgressCancel:   decoding((*server).cancelProgress),
	protocol.MethodTextDocumentCompletion:         querying(complete),
	protocol.MethodTextDocumentHover:              querying(hover),
	protocol.MethodTextDocumentDefinition:         querying(definition),
	protocol.MethodTextDocumentReferences:         querying(findReferences),
	protocol.MethodTextDocumentDocumentHighlight:  querying(highlights),
	protocol.MethodTextDocumentDocumentSymbol:     querying(outline),
	protocol.MethodTextDocumentFormatting:         querying(format),
}

// decoding returns a handler that decodes a message's JSON parameters and passes them to the given method.
func decoding[P any](method func(*server, *P) (any, error)) handler {
	return func(s *server, data []byte) (any, error) {
		params := new(P)
		if err := protocol.Unmarshal(data, params); err != nil {
			return nil, jsonrpc2.NewError(jsonrpc2.InvalidParams, err.Error())
		}
		return method(s, params)
	}
}

// A query is a request about an open schema or validation file.
type query struct {
	workspace *workspace
	file      *file
	// offset is the position of the cursor, if the request has one.
	offset             int
	includeDeclaration bool
}

// querying returns a handler that builds a query and passes it to the given function. The handler responds
// with null unless the request is about an open schema or validation file.
//
// Every request is decoded as ReferenceParams, which has all the fields that any query needs.
func querying(respond func(query) (any, error)) handler {
	return decoding(func(s *server, params *protocol.ReferenceParams) (any, error) {
		f := s.workspace.open[params.TextDocument.URI]
		if f == nil || !f.isSupported() {
			return nil, nil
		}
		return respond(query{&s.workspace, f, f.offsetOf(params.Position), params.Context.IncludeDeclaration})
	})
}

// initializeParams holds the editor capabilities that the server uses. The LSP library's own type is too
// strict: one malformed capability, even an unused one, would make initialization fail.
type initializeParams struct {
	Capabilities struct {
		Window struct {
			WorkDoneProgress bool `json:"workDoneProgress"`
		} `json:"window"`
		Workspace struct {
			Watchers struct {
				DynamicRegistration bool `json:"dynamicRegistration"`
			} `json:"didChangeWatchedFiles"`
		} `json:"workspace"`
	} `json:"capabilities"`
}

func (s *server) initialize(params *initializeParams) (any, error) {
	if s.phase != starting {
		return nil, jsonrpc2.NewError(jsonrpc2.InvalidRequest, "the server is already initialized")
	}
	s.phase = serving
	s.hasProgress = params.Capabilities.Window.WorkDoneProgress
	s.hasWatchers = params.Capabilities.Workspace.Watchers.DynamicRegistration
	yes := protocol.Boolean(true)
	return &protocol.InitializeResult{
		ServerInfo: protocol.ServerInfo{Name: "pemba", Version: protocol.NewOptional(s.version)},
		Capabilities: protocol.ServerCapabilities{
			TextDocumentSync:           &protocol.TextDocumentSyncOptions{OpenClose: new(true), Change: new(protocol.TextDocumentSyncKindIncremental), Save: yes},
			CompletionProvider:         &protocol.CompletionOptions{TriggerCharacters: []string{">", "#", "(", "."}},
			HoverProvider:              yes,
			DefinitionProvider:         yes,
			ReferencesProvider:         yes,
			DocumentHighlightProvider:  yes,
			DocumentSymbolProvider:     yes,
			DocumentFormattingProvider: yes,
		},
	}, nil
}

// initialized asks the editor to report files that change on disk, for example when the user switches Git
// branches.
func (s *server) initialized([]byte) (any, error) {
	if s.hasWatchers {
		watchers := []protocol.FileSystemWatcher{{GlobPattern: protocol.Pattern("**/*.{zed,fga,yaml,yml}")}}
		s.conn.request("watch", protocol.MethodClientRegisterCapability, &protocol.RegistrationParams{Registrations: []protocol.Registration{{
			ID:              "watch",
			Method:          protocol.MethodWorkspaceDidChangeWatchedFiles,
			RegisterOptions: s.conn.encode(&protocol.DidChangeWatchedFilesRegistrationOptions{Watchers: watchers}),
		}}})
	}
	return nil, nil
}

func (s *server) shutdown([]byte) (any, error) {
	s.refresh()
	s.phase = shutDown
	for _, r := range s.running {
		s.stopTests(r)
	}
	return nil, nil
}
