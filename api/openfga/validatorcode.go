package openfga

import (
	"context"
	"errors"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/authz"
)

// withValidatorCode returns a handler that passes the errors of a unary method through validatorError.
func withValidatorCode(handler grpc.MethodHandler) grpc.MethodHandler {
	return func(impl any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		var request validatable
		response, err := handler(impl, ctx, func(into any) error {
			err := decode(into)
			if err == nil {
				request = into.(validatable) // every message of the API has a validator
			}
			return err
		}, interceptor)
		switch {
		case request == nil:
			// The request could not be decoded.
		case err != nil:
			return nil, validatorError(ctx, request, err)
		case hasFailedCheck(response) && !isOverHTTP(ctx):
			// OpenFGA refuses a whole batch if one of its checks is malformed.
			if e := validate(request); e != nil {
				return nil, withCode(e, invalidArgument)
			}
		}
		return response, err
	}
}

// validatorError returns err, the result of request, with the code INVALID_ARGUMENT if OpenFGA would send that
// code. OpenFGA does so over gRPC for requests that the generated validators refuse, and for a page that is too
// large. The validators are slow, so they run only after a request has been refused for its content.
func validatorError(ctx context.Context, request validatable, err error) error {
	e, ok := errors.AsType[*authz.Error](err)
	if !ok || isOverHTTP(ctx) {
		return err
	}
	code := codeOf(e)
	isAboutContent := code >= malformed && code < internalError && code != canceled || code == unknownStore
	if code == invalidPageSize || isAboutContent && request.Validate() != nil {
		return withCode(e, invalidArgument)
	}
	return err
}

// isOverHTTP reports whether a call comes from the gateway, which needs OpenFGA's own codes.
func isOverHTTP(ctx context.Context) bool {
	_, ok := runtime.RPCMethod(ctx)
	return ok
}

// hasFailedCheck reports whether response is that of a batch in which a check has an error about its input.
func hasFailedCheck(response any) bool {
	batch, _ := response.(*fga.BatchCheckResponse)
	for _, result := range batch.GetResult() {
		if result.GetError().GetInputError() != fga.ErrorCode_no_error {
			return true
		}
	}
	return false
}
