//go:build linux

package bench

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/store"
)

// BenchmarkBesideWriter compares the cost of a check without writes and with 10,000 tuples written per
// second. For a local store, the cost is the processor time of the reader's thread. For consistency
// "latest" on a single node, it is the processor time of the whole process minus the cost of the same
// writes without checks. The metric with-writes-ns is the time before that subtraction.
func BenchmarkBesideWriter(b *testing.B) {
	b.Run("Store", benchmarkBesideStore)
	b.Run("Latest", benchmarkBesideLatest)
}

const (
	concurrentRate  = 10_000 // tuples per second
	concurrentBatch = 100    // tuples per write
	concurrentTime  = 300 * time.Millisecond
)

func rusageOf(who int) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(who, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

const rusageThread = 1 // RUSAGE_THREAD in getrusage(2)

// readFor asks questions for a while on its own thread. It returns the thread's
// processor time per question in nanoseconds, and the number of questions.
func readFor(length time.Duration, ask func(i int)) (each float64, n int) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		before := rusageOf(rusageThread)
		for start := time.Now(); time.Since(start) < length; {
			for range 64 {
				ask(n)
				n++
			}
		}
		each = float64(rusageOf(rusageThread)-before) / float64(n)
	}()
	<-done
	return each, n
}

// writeUntil writes at concurrentRate until stop is closed, and returns the number of
// tuples.
func writeUntil(stop <-chan struct{}, write func(n int)) int {
	sleep := preciseSleep()
	n := 0
	for start := time.Now(); ; n++ {
		select {
		case <-stop:
			return n * concurrentBatch
		default:
		}
		write(n)
		if wait := time.Duration(n+1)*time.Second*concurrentBatch/concurrentRate - time.Since(start); wait > 0 {
			sleep(wait)
		}
	}
}

// writing runs f while write is called at concurrentRate. It returns the rate that was reached, in
// tuples per second.
func writing(write func(n int), f func()) float64 {
	stop, written := make(chan struct{}), make(chan int)
	go func() { written <- writeUntil(stop, write) }()
	start := time.Now()
	f()
	close(stop)
	n := <-written
	return float64(n) / time.Since(start).Seconds()
}

// scratchBatch returns the n-th batch of tuples that affect no question.
func scratchBatch(p *Population, n int) []store.Update {
	updates := make([]store.Update, concurrentBatch)
	for i := range updates {
		number := n*concurrentBatch + i
		updates[i] = store.Update{Op: store.OpTouch, Tuple: p.Scratch(fmt.Sprint("bench-i", number), fmt.Sprint("bench-u", number%1000))}
	}
	return updates
}

func benchmarkBesideStore(b *testing.B) {
	w := worldOf(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	ctx, questions := b.Context(), graphQuestions(w.draw(ringSize, 0, nil))
	ask := func(i int) {
		view, err := w.store.View("default", 0)
		if err != nil {
			panic(err)
		}
		if _, err := w.graph.Check(ctx, view, &questions[i%len(questions)]); err != nil {
			panic(err)
		}
	}
	batch := 0
	write := func(int) {
		w.write(b, scratchBatch(w.population, batch))
		batch++
	}
	var alone, beside, ratios, rates []float64
	for b.Loop() {
		for range 2 * trials {
			a, _ := readFor(concurrentTime, ask)
			var c float64
			rates = append(rates, writing(write, func() { c, _ = readFor(concurrentTime, ask) }))
			alone, beside, ratios = append(alone, a), append(beside, c), append(ratios, c/a)
		}
	}
	// The writes have changed the world, so later benchmarks must not reuse it.
	worlds.last = nil
	b.ReportMetric(median(alone), "alone-ns")
	b.ReportMetric(median(beside), "beside-ns")
	b.ReportMetric(median(ratios), "ratio")
	b.ReportMetric(median(rates), "tuples/s")
}

func benchmarkBesideLatest(b *testing.B) {
	p := planned(b, Plan{Workload: IAM, Tuples: min(benchTuples(b), 1_000_000)})
	s := serviceWith(b, p)
	ctx := b.Context()
	source := p.Questions(1, 0).Source()
	questions := make([]Question, ringSize)
	for i := range questions {
		questions[i] = source.Next()
	}
	ask := func(i int) {
		q := &questions[i%ringSize]
		r := authz.CheckRequest{Question: authz.Question{Object: q.Object, Permission: q.Permission, Subject: q.Subject},
			Consistency: authz.Consistency{Mode: authz.Latest}}
		if _, err := s.Check(ctx, r); err != nil {
			panic(err)
		}
	}
	batch := 0
	write := func(int) {
		batch++
		if _, err := s.Write(ctx, authz.Caller{}, authz.WriteRequest{Updates: scratchUpdates(p, batch)}); err != nil {
			panic(err)
		}
	}
	var alone, beside, gross, ratios, rates []float64
	for b.Loop() {
		for range 2 * trials {
			used, n := readProcess(ask)
			a := float64(used) / float64(n)
			before := rusageOf(syscall.RUSAGE_SELF)
			rate := writing(write, func() { preciseSleep()(concurrentTime) })
			writes := float64(rusageOf(syscall.RUSAGE_SELF) - before)
			var total time.Duration
			together := writing(write, func() { total, n = readProcess(ask) })
			c := (float64(total) - writes*together/rate) / float64(n)
			alone, beside, gross = append(alone, a), append(beside, c), append(gross, float64(total)/float64(n))
			ratios, rates = append(ratios, c/a), append(rates, together)
		}
	}
	b.ReportMetric(median(gross), "with-writes-ns")
	b.ReportMetric(median(alone), "alone-ns")
	b.ReportMetric(median(beside), "beside-ns")
	b.ReportMetric(median(ratios), "ratio")
	b.ReportMetric(median(rates), "tuples/s")
}

// concurrentCallers is the number of concurrent callers. As on a busy node, they share the rounds
// that confirm a "latest" read. A single caller would mostly measure the scheduling of goroutines.
const concurrentCallers = 64

// readProcess asks questions with many callers for a while. It returns the processor
// time of the whole process and the number of questions.
func readProcess(ask func(i int)) (used time.Duration, n int) {
	before := rusageOf(syscall.RUSAGE_SELF)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range concurrentCallers {
		wg.Go(func() {
			for start := time.Now(); time.Since(start) < concurrentTime; {
				ask(int(next.Add(1)))
			}
		})
	}
	wg.Wait()
	return rusageOf(syscall.RUSAGE_SELF) - before, int(next.Load())
}

// scratchUpdates returns the n-th batch of tuples that affect no question, as updates for the service.
func scratchUpdates(p *Population, n int) []authz.Update {
	var updates []authz.Update
	for _, u := range scratchBatch(p, n) {
		updates = append(updates, authz.Update(u))
	}
	return updates
}

// serviceWith returns a single node with a population.
func serviceWith(b *testing.B, p *Population) *authz.Service {
	b.Helper()
	s := service(b, -1)
	source, err := p.Schema()
	if err != nil {
		b.Fatal(err)
	}
	if _, _, err := s.WriteSchema(b.Context(), authz.Caller{}, authz.WriteSchemaRequest{Source: source}); err != nil {
		b.Fatal(err)
	}
	var updates []authz.Update
	flush := func() {
		if len(updates) == 0 {
			return
		}
		if _, err := s.Write(b.Context(), authz.Caller{}, authz.WriteRequest{Updates: updates}); err != nil {
			b.Fatal(err)
		}
		updates = updates[:0]
	}
	for t := range p.Tuples() {
		updates = append(updates, authz.Update{Op: store.OpTouch, Tuple: t})
		if len(updates) == 5000 {
			flush()
		}
	}
	flush()
	return s
}
