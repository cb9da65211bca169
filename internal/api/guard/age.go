package guard

import (
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// dataAgeHeader is the header of responses that come from data older than usual: its age in
// seconds, rounded up.
const dataAgeHeader = "pemba-data-age"

// ReportAge is the function for authz.Options.ReportAge. It adds a header to the response of
// a gRPC call, which HTTP clients get as well. It fails if the header has already been sent,
// and for contexts of other requests.
func ReportAge(ctx context.Context, age time.Duration) bool {
	return grpc.SetHeader(ctx, metadata.Pairs(dataAgeHeader, fmt.Sprint(int64(math.Ceil(age.Seconds()))))) == nil
}
