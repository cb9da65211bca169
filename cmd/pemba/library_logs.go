package main

import (
	"io"
	"log"
	"os"
	"strconv"
	"strings"

	"google.golang.org/grpc/grpclog"
)

// redirectLibraryLogs sends the output of the global loggers to stderr. By default they write directly to the
// file descriptor, where they could block a long-running command.
func redirectLibraryLogs(stderr io.Writer) {
	// This also covers net/http and the default logger of log/slog.
	log.SetOutput(stderr)

	// Silence gRPC and its gateway unless the user asks for their log. By default they would log client
	// errors, including parts of the requests. Each writer also receives the messages of higher severities.
	infoLog := io.Discard
	warningLog := io.Discard
	errorLog := io.Discard
	switch strings.ToLower(os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL")) {
	case "info":
		infoLog = stderr
	case "warning":
		warningLog = stderr
	case "error":
		errorLog = stderr
	}

	verbosity, _ := strconv.Atoi(os.Getenv("GRPC_GO_LOG_VERBOSITY_LEVEL")) // As in gRPC, an invalid value means 0.
	grpclog.SetLoggerV2(grpclog.NewLoggerV2WithVerbosity(infoLog, warningLog, errorLog, verbosity))
}
