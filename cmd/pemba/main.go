// Command pemba is the server and its command line client.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
	_ "time/tzdata" // caveats name time zones, and all nodes must know them, also in an image without files

	"google.golang.org/grpc/grpclog"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

// Version is set when a release is built: -ldflags "-X main.Version=v1.2.3".
var Version string

func main() {
	cli.Release = Version
	// By default, gRPC and its gateway would print the mistakes of clients, with parts of their requests.
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	}
	os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run executes one command line and returns its exit status. The first SIGINT
// or SIGTERM ends the command's context, the second the process.
func run(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	ctx, stop := withSignals(context.Background())
	defer stop()
	return execute(ctx, &cli.Env{IO: &cli.IO{In: stdin, Out: stdout, Err: stderr}}, args)
}

// execute is run with the given context and environment.
func execute(ctx context.Context, env *cli.Env, args []string) int {
	env.Out, env.Err = cli.EscapeIfTerminal(env.Out), cli.EscapeIfTerminal(env.Err)
	root, stderr := newRoot(env), env.Err
	root.SetArgs(args)
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	var sig signalError
	var hint *cli.HintError
	errors.As(err, &hint)
	if err != nil && !cli.IsAfterSignal(err) && errors.As(context.Cause(ctx), &sig) {
		cli.PrintInterrupted(stderr, err)
		return cli.ExitSignals + int(sig.Signal)
	}
	var status cli.ExitStatus
	switch {
	case err == nil:
		return cli.ExitOK
	case errors.As(err, &status):
		return int(status)
	}
	fmt.Fprintln(stderr, "pemba: "+cli.FormatError(err))
	if hint != nil {
		fmt.Fprintln(stderr, hint.Hint)
	}
	if errors.Is(err, server.ErrFailed) {
		return cli.ExitFailed
	}
	return cli.ExitError
}

// signalError is the cause of a context that a signal has ended.
type signalError struct{ syscall.Signal }

func (e signalError) Error() string { return e.Signal.String() }

func withSignals(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		select {
		case sig := <-signals:
			// A later signal ends the process. timeout(1) sends each one twice: to the process and to its group.
			time.AfterFunc(50*time.Millisecond, func() { signal.Stop(signals) })
			number, _ := sig.(syscall.Signal)
			cancel(signalError{number})
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		cancel(nil)
	}
}
