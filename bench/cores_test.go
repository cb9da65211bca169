package bench

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// BenchmarkCores measures the speedup of checks from one processor to two. As a yardstick for what the
// machine's memory allows, it also measures the speedup of a loop of dependent random loads over the
// same amount of memory. It reports both speedups and their ratio.
func BenchmarkCores(b *testing.B) {
	if runtime.GOMAXPROCS(0) < 2 {
		b.Skip("one processor")
	}
	w := worldOf(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	ctx, view := b.Context(), w.view(b)
	questions := graphQuestions(w.draw(ringSize, 0, nil))
	check := func(_, i int) {
		if _, err := w.graph.Check(ctx, view, &questions[i%len(questions)]); err != nil {
			b.Error(err)
		}
	}
	chain := newChain(benchTuples(b) * 140 / 8)
	indexes := make([]padded, 2)
	load := func(who, _ int) { indexes[who].at = chain[indexes[who].at] }
	indexes[1].at = uint64(len(chain) / 2)
	var gains, controls, ratios []float64
	for b.Loop() {
		for range trials {
			control := callsPerSecond(2, load) / callsPerSecond(1, load)
			gain := callsPerSecond(2, check) / callsPerSecond(1, check)
			gains, controls, ratios = append(gains, gain), append(controls, control), append(ratios, gain/control)
		}
	}
	b.ReportMetric(median(gains), "gain")
	b.ReportMetric(median(controls), "control-gain")
	b.ReportMetric(median(ratios), "gain/control")
}

// padded prevents two values from sharing a cache line.
type padded struct {
	at uint64
	_  [120]byte
}

// newChain returns a cycle through n elements in random order.
func newChain(n int) []uint64 {
	chain := make([]uint64, n)
	for i := range chain {
		chain[i] = uint64(i)
	}
	d := newAttributeRand(1, 'c')
	for i := n - 1; i > 0; i-- { // Sattolo's algorithm gives a permutation with a single cycle
		j := d.intN(i)
		chain[i], chain[j] = chain[j], chain[i]
	}
	return chain
}

// callsPerSecond calls f in a loop on several goroutines and returns the total calls per second.
func callsPerSecond(goroutines int, f func(who, i int)) float64 {
	const length, batch = 200 * time.Millisecond, 64
	var wg sync.WaitGroup
	// Space the counters out, so that no two goroutines write to the same cache line.
	calls := make([]int, goroutines*16)
	start := time.Now()
	for who := range goroutines {
		wg.Go(func() {
			i := who * ringSize / 2
			for n := 0; time.Since(start) < length; n += batch {
				for range batch {
					f(who, i)
					i++
				}
				calls[who*16] += batch
			}
		})
	}
	wg.Wait()
	sum := 0
	for _, n := range calls {
		sum += n
	}
	return float64(sum) / time.Since(start).Seconds()
}

// BenchmarkGrowth shows how the time of a check grows with the population, from 100,000 tuples up to
// the configured size. It reports the time per question at each size, and the ratio between the times
// of the largest and the smallest population.
func BenchmarkGrowth(b *testing.B) {
	sizes := []int{100_000}
	for n := benchTuples(b); sizes[len(sizes)-1] < n; {
		sizes = append(sizes, min(n, sizes[len(sizes)-1]*10))
	}
	ctx := b.Context()
	var asks []func(i int)
	for _, n := range sizes {
		w := newWorld(b, planned(b, Plan{Workload: IAM, Tuples: n}))
		view, questions := w.view(b), graphQuestions(w.draw(ringSize, 0, nil))
		asks = append(asks, func(i int) {
			if _, err := w.graph.Check(ctx, view, &questions[i%len(questions)]); err != nil {
				b.Error(err)
			}
		})
	}
	times := make([][]float64, len(sizes))
	for b.Loop() {
		for range trials {
			for k, ask := range asks {
				times[k] = append(times[k], 1e9/callsPerSecond(1, func(_, i int) { ask(i) }))
			}
		}
	}
	for k, n := range sizes {
		b.ReportMetric(median(times[k]), "ns-at-"+sizeText(n))
	}
	b.ReportMetric(median(times[len(times)-1])/median(times[0]), "growth")
}
