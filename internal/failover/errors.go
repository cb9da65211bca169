package failover

import (
	"errors"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// Status returns the gRPC status in err with its own message, nil = there is none.
func Status(err error) *status.Status {
	var s interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &s) {
		return nil
	}
	return s.GRPCStatus()
}

// Reason returns the reason that a server gives for err, "" = none.
func Reason(err error) apierr.Reason {
	for _, d := range Status(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return apierr.Reason(info.GetReason())
		}
	}
	return ""
}

// IsTemporary reports whether another attempt may succeed after err, on some server.
func IsTemporary(err error) bool {
	if IsReset(err) {
		return true
	}
	switch Status(err).Code() {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled: // of the attempt, not of the call
		return true
	case codes.Unknown:
		return Reason(err) == apierr.UnknownOutcome
	case codes.ResourceExhausted:
		switch Reason(err) {
		case apierr.Overloaded, apierr.TooManyReads, apierr.TooManyStreams, apierr.TooManyRequests, apierr.TooManyBytes, apierr.SlowReader:
			return true
		}
	}
	return false
}

// IsServerFailure reports whether err is about one server, so that others are a better choice.
func IsServerFailure(err error) bool {
	if Status(err).Code() != codes.Unavailable {
		return isCutOff(err)
	}
	reason := Reason(err)
	return reason != apierr.NoLeader && reason != apierr.SchemaBusy && reason != apierr.DiskFull
}

func isCutOff(err error) bool {
	code := Status(err).Code()
	return code == codes.DeadlineExceeded || code == codes.Canceled
}

// IsRateLimit reports whether a server refused a request because the caller is over its rate limit.
func IsRateLimit(err error) bool {
	reason := Reason(err)
	return reason == apierr.RateLimit || reason == apierr.ReadsRateLimit
}

// MayHaveApplied reports whether a request that was sent and failed with err may have taken effect.
// A server that gives a reason for UNAVAILABLE has not started it.
func MayHaveApplied(err error) bool {
	if isRefusedByProxy(err) {
		return false
	}
	switch Status(err).Code() {
	case codes.DeadlineExceeded, codes.Canceled, codes.Internal:
		return true
	case codes.Unavailable, codes.Unknown:
		reason := Reason(err)
		return reason == "" || reason == apierr.UnknownOutcome
	}
	return IsReset(err)
}

// IsConclusive reports whether err is the result of a write even if an earlier attempt may have taken
// effect: the server has looked up the request ID, and then tried the write.
func IsConclusive(err error) bool {
	return Status(err).Code() == codes.AlreadyExists || Reason(err) == apierr.PreconditionFailed
}

// errorRank orders errors by how much they say: a server's refusal with a reason, then a timeout, then
// a server that cannot be reached.
func errorRank(err error) int {
	switch {
	case Reason(err) != "":
		return 2
	case Status(err).Code() == codes.DeadlineExceeded:
		return 1
	}
	return 0
}
