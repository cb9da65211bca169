package store

// Tuple versions share their object IDs and caveat contexts, which this file calls text. So the number of
// dead versions says little about the memory that a compaction would free. A thousand dead versions with a
// context of 16 KB hold 16 MB if the contexts differ, and almost nothing if a live tuple has the same context.
//
// Reference counts would cost memory for every object, and time for every write. Instead, an occasional census
// visits the retained versions and adds up the text that they use, like the mark phase of a garbage collector.
// The remaining text is dead. A census copies nothing, so it is far cheaper than a compaction.

const (
	// A census is due when the estimate of the dead text may be wrong by 1/censusDivisor of the tuples' memory.
	censusDivisor = 32
	// visitsPerElement is how many versions a census visits in the time that a compaction copies one.
	visitsPerElement = 16
)

// A censusResult describes a generation at the start of a census.
type censusResult struct {
	horizon                uint64
	versions, deadVersions int
	// deadText is the part of generation.textBytes that only dead versions used.
	deadText int64
}

// A census finds the text that only dead versions use. It works in steps under Store.writeMu, and ignores
// whatever is written after its start.
type census struct {
	result censusResult
	// visited is the reference of the last version that the census has looked at.
	visited uint32
	// objects and caveats hold the text that retained versions are known to use.
	objects, caveats refSet
	// padding is the arena's size divided by the total length of its strings.
	padding float64
}

func newCensus(g *generation, horizon uint64) *census {
	return &census{
		result: censusResult{
			horizon:      horizon,
			versions:     int(g.versions.len()),
			deadVersions: g.deadVersions,
			deadText:     g.textBytes(),
		},
		objects: newRefSet(g.objects.len()),
		caveats: newRefSet(g.caveats.len()),
		padding: float64(g.strings.used*textUnit) / float64(max(g.strings.length, 1)),
	}
}

// step visits up to n versions of g, and reports whether the census is complete.
func (c *census) step(g *generation, n int) (done bool) {
	var overhead, length int64
	for range min(n, c.result.versions-int(c.visited)) {
		c.visited++
		ver := g.versions.at(c.visited)
		meta := g.meta(ver)
		if hasEnded(meta, c.result.horizon) {
			continue
		}

		for _, object := range [...]ObjectID{ver.object, ver.subject} {
			if !c.objects.has(uint32(object)) {
				c.objects.add(uint32(object))
				_, id := g.objectName(object)
				overhead += objectBytes
				length += int64(len(id))
			}
		}

		if meta.caveat != 0 && !c.caveats.has(uint32(meta.caveat)) {
			c.caveats.add(uint32(meta.caveat))
			_, context := g.caveat(meta.caveat)
			overhead += caveatBytes
			length += int64(len(context))
		}
	}

	c.result.deadText -= overhead + int64(c.padding*float64(length))
	return int(c.visited) == c.result.versions
}

// needsCensus reports whether so much has changed since the last census that its result may be misleading.
func (g *generation) needsCensus(horizon uint64) bool {
	last := &g.lastCensus
	if g.census != nil || horizon == last.horizon {
		return false
	}

	// A version that dies may leave dead text behind, and a new version may use dead text again.
	maxPerVersion := 2*objectBytes + caveatBytes + 3*int64(g.strings.longest)
	maxDied := int64(g.deadVersions-last.deadVersions) * maxPerVersion
	maxReused := min(int64(int(g.versions.len())-last.versions)*maxPerVersion, last.deadText)

	_, total := g.weighVersions()
	return maxDied+maxReused > total/censusDivisor
}

// textBytes estimates the memory of g's objects and caveats, including their IDs and contexts.
func (g *generation) textBytes() int64 {
	return int64(g.objects.len())*objectBytes + int64(g.caveats.len())*caveatBytes + int64(g.strings.used)*textUnit
}

// weighVersions estimates the memory of g's tuple versions with their text, in bytes, and how much of it a
// compaction would free.
func (g *generation) weighVersions() (dead, total int64) {
	own := int64(g.versions.len())*versionBytes + int64(g.metas.len())*metaBytes
	text := g.textBytes()

	// The versions that have died since the last census count as average ones.
	last := &g.lastCensus
	deadText := last.deadText + prorate(text-last.deadText, g.deadVersions-last.deadVersions, int(g.versions.len())-last.deadVersions)

	return prorate(own, g.deadVersions, int(g.versions.len())) + deadText, own + text
}

// prorate returns bytes*part/whole without overflowing, or 0 if whole is 0.
func prorate[N int | int64](bytes int64, part, whole N) int64 {
	if whole == 0 {
		return 0
	}
	return int64(float64(bytes) * float64(part) / float64(whole))
}
