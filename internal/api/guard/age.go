package guard

import (
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// dataAge is the header of responses that come from data older than usual: its age in
// seconds, rounded up.
const dataAge = "pemba-data-age"

// TellAge is the function for authz.Options.TellAge. It adds a header to the response of
// a gRPC call, which HTTP clients get as well. It fails if the header has already been sent,
// and for contexts of other requests.
func TellAge(ctx context.Context, age time.Duration) bool {
	return grpc.SetHeader(ctx, metadata.Pairs(dataAge, fmt.Sprint(int64(math.Ceil(age.Seconds()))))) == nil
}
