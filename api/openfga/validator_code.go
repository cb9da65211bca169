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
			// OpenFGA rejects the whole batch if one of its checks is malformed.
			if e := validate(request); e != nil {
				return nil, withCode(e, invalidArgument)
			}
		}
		return response, err
	}
}

// validatorError changes an error's code to INVALID_ARGUMENT where OpenFGA would use that code. This applies
// only to gRPC requests that fail the generated validators or ask for too large a page. The validators are
// slow, so validatorError runs them only if the request has already been rejected as invalid.
func validatorError(ctx context.Context, request validatable, err error) error {
	e, ok := errors.AsType[*authz.Error](err)
	if !ok || isOverHTTP(ctx) {
		return err
	}
	code := codeOf(e)
	isAboutContent := (code >= malformed && code < internalError && code != canceled) || code == unknownStore
	if code == invalidPageSize || (isAboutContent && request.Validate() != nil) {
		return withCode(e, invalidArgument)
	}
	return err
}

// isOverHTTP reports whether a call comes from the gateway, which needs OpenFGA's own codes.
func isOverHTTP(ctx context.Context) bool {
	_, ok := runtime.RPCMethod(ctx)
	return ok
}

// hasFailedCheck reports whether response is a BatchCheckResponse in which at least one check has an input
// error.
func hasFailedCheck(response any) bool {
	batch, _ := response.(*fga.BatchCheckResponse)
	for _, result := range batch.GetResult() {
		if result.GetError().GetInputError() != fga.ErrorCode_no_error {
			return true
		}
	}
	return false
}
