package guard

import (
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// dataAgeHeader is the response header that warns the client of unusually stale data. Its value is the age of
// the data in seconds, rounded up.
const dataAgeHeader = "pemba-data-age"

// ReportAge implements authz.Options.ReportAge. It adds the pemba-data-age header to a gRPC method's
// response, even if the method was called over HTTP. It reports false if the headers have already been sent
// or ctx does not belong to a gRPC method call.
func ReportAge(ctx context.Context, age time.Duration) bool {
	return grpc.SetHeader(ctx, metadata.Pairs(dataAgeHeader, fmt.Sprint(int64(math.Ceil(age.Seconds()))))) == nil
}
