package store

import "testing"

// A node must be able to restart within its memory limit, however many CPUs its host has.
func TestPlanBuild_HoldsAtMostAQuarterOfThePostings(t *testing.T) {
	for _, postings := range []int{0, 1000, 500_000, 3_000_000, 200_000_000} {
		for _, cpus := range []int{1, 2, 8, 64, 512} {
			workers, batchSize := planBuild(postings, cpus)
			limit := max(postings/4, 2*minBuildBatch)
			if workers < 1 || workers*batchSize > limit {
				t.Errorf("%d postings on %d CPUs: got %d workers with %d postings each, want at least one worker and at most %d postings in total",
					postings, cpus, workers, batchSize, limit)
			}
		}
	}
}
