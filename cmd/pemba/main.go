// Command pemba is the authorization server and its command-line client. See DESIGN.md for how the
// commands are organized.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
	_ "time/tzdata" // caveats name time zones, and all nodes must know them, also in an image without files

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

// Version is the version of a release. A release build sets it with -ldflags "-X main.Version=v1.2.3".
var Version string

func main() {
	cli.Release = Version

	stderr := &cli.Escaper{Raw: os.Stderr}
	redirectLibraryLogs(stderr)
	os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, stderr))
}

// run executes one command line and returns its exit status. The first SIGINT or SIGTERM cancels the
// command's context. A second one ends the process.
func run(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	ctx, stop := withSignals(context.Background())
	defer stop()
	return execute(ctx, &cli.Env{IO: &cli.IO{In: stdin, Out: stdout, Err: stderr}}, args)
}

// execute runs one command line in the given context and environment. It prints any error and returns
// the exit status.
func execute(ctx context.Context, env *cli.Env, args []string) int {
	env.EscapeStreams()
	defer env.Flush()

	stderr := env.Err
	root := commands.NewRoot(env)
	root.SetArgs(args)
	root.SetIn(env.In)
	root.SetOut(env.Out)
	root.SetErr(stderr)
	if cmd, _, err := root.Find(args); err == nil && cmd.Annotations[cli.LongRunning] != "" {
		cli.NeverBlock(stderr)
	}

	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		err = cli.CheckHelpTopic(cmd)
	}

	var sig signalError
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

	// If an earlier flag is invalid, parsing stops before it reaches --json.
	env.JSON = env.JSON || slices.Contains(args, "--json")
	cli.PrintFailure(stderr, cli.HideKnownSecrets(cli.FormatError(err)))
	var hint *cli.HintError
	if errors.As(err, &hint) {
		fmt.Fprintln(stderr, cli.HideKnownSecrets(hint.Hint))
	}

	if errors.Is(err, server.ErrFailed) {
		return cli.ExitFailed
	}
	return cli.ExitError
}

// A signalError is the cancellation cause of a context that was canceled by a signal.
type signalError struct{ syscall.Signal }

func (e signalError) Error() string { return e.Signal.String() }

// withSignals returns a context that SIGINT or SIGTERM cancels with a signalError, and a function that
// stops listening for these signals.
func withSignals(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		select {
		case sig := <-signals:
			// Restore the default action, so that a later signal ends the process. Wait a moment first,
			// because timeout(1) sends each signal twice, to the process and to its group.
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
