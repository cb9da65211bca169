package store

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// BenchmarkIter_Next reads a tuple set of 10,000 tuples, once without deleted versions and once with 10,000
// deleted versions among them.
func BenchmarkIter_Next(b *testing.B) {
	const n = 10_000
	for _, touched := range []bool{false, true} {
		b.Run(fmt.Sprint("dead=", touched), func(b *testing.B) {
			s := ready(b)
			for i := range n {
				apply(b, s, uint64(2+2*i), write(b, OpTouch, fmt.Sprintf("doc:a#viewer@user:%d", i)))
				if touched {
					apply(b, s, uint64(3+2*i), write(b, OpTouch, fmt.Sprintf("doc:a#viewer@user:%d[ip]", i)))
				}
			}
			v := harness.Must(s.View("default", 0))
			y := s.Symbols()
			shape := y.LookupShape(Shape{y.Lookup("doc"), y.Lookup("viewer"), y.Lookup("user"), 0})
			object := v.FindObject(y.Lookup("doc"), "a")
			b.ReportAllocs()
			for b.Loop() {
				got := 0
				for it := v.Forward(object, shape); it.Next(); {
					if f := it.Version(); f.Subject != 0 {
						got++
					}
				}
				if got != n {
					b.Fatal(got)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/tuple")
		})
	}
}
