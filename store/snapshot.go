package store

import (
	"bufio"
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// Format of the snapshot file: a line with snapshotPrefix and snapshotFormat, then sections.
// Each section starts with its kind, its compressed and uncompressed length, and a CRC-32C of
// these and the compressed payload (deflate). Sections are decompressed and decoded in parallel,
// and then resolved in order. A tenant's tuples are in the order of their creation. An object's
// name is in the section that first uses it. The last section contains the number of sections.
const (
	snapshotPrefix = "pemba snapshot "
	snapshotFormat = 4

	frameBytes      = 13
	maxSectionBytes = 64 << 20
	factsPerSection = 16 << 10
	bytesPerSection = 4 << 20 // target size of sections with records, requests or large contexts
	factsPerYield   = 1 << 10 // see Capture.Yield
	bytesPerYield   = 16 << 10
	writeBuffer     = 64 << 10
)

type sectionKind uint8

const (
	sectionMeta sectionKind = iota + 1
	sectionTenant
	sectionFacts
	sectionRecords
	sectionRequests
	sectionEnd
	sectionTimeline
)

func (k sectionKind) String() string {
	names := [...]string{"", "meta", "tenant", "tuples", "records", "requests", "end", "timeline"}
	if int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("unknown section %d", uint8(k))
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Capture is the state at one revision, from which a snapshot is written while
// the store continues to apply commands. It keeps the state's memory until it
// is dropped.
type Capture struct {
	state    *state
	tenants  []captured
	requests []request
	floor    int64 // of request IDs; see requests.floor

	selection *selection // nil = everything

	// Yield is called by WriteTo after each 0.2 ms of work or less, so that it can sleep and let
	// other goroutines run. nil = do not.
	Yield func()
}

type captured struct {
	info TenantInfo
	gen  *generation
	// What existed at the captured revision.
	facts, nodes  uint32
	tuples        int64
	creationTimes creationTimes
	timeline      *timeline
}

// Capture captures the newest revision. Its cost depends on the number of
// tenants, not of tuples.
func (s *Store) Capture() *Capture {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	return s.captureLocked()
}

func (s *Store) captureLocked() *Capture {
	st := s.state.Load()
	c := &Capture{state: st, requests: s.requests.entries, floor: s.requests.floor}
	for _, ts := range st.sortedTenants() {
		c.tenants = append(c.tenants, ts.capture())
	}
	return c
}

// capture captures what exists now. The caller must hold writeMu.
func (ts *tenantState) capture() captured {
	g := ts.gen.Load()
	return captured{ts.info, g, g.facts.len(), g.nodes.len(), g.tuples(), g.log.creationTimes(), g.timeline.clone()}
}

// Revision returns the captured revision.
func (c *Capture) Revision() uint64 { return c.state.revision }

// Cluster returns the cluster's UUID and incarnation.
func (c *Capture) Cluster() (id string, incarnation uint64) {
	return c.state.clusterID, c.state.incarnation
}

// IsDropped reports whether data is missing, because the store was loading a snapshot after Drop.
func (c *Capture) IsDropped() bool { return c.state.isDropped }

// Tuples returns the number of tuples by tenant, expired ones included.
func (c *Capture) Tuples() map[string]int64 {
	out := make(map[string]int64, len(c.tenants))
	for _, ts := range c.tenants {
		out[ts.info.Name] = ts.tuples
	}
	return out
}

// Record returns the value of a tenant's record, nil if there is none. It is shared and must not
// be changed.
func (c *Capture) Record(tenant, key string) []byte {
	for _, ts := range c.tenants {
		if ts.info.Name != tenant {
			continue
		}
		if r := ts.gen.records.at(key, c.state.revision); r != nil {
			return r.value
		}
	}
	return nil
}

// WriteTo writes the snapshot file. It may run concurrently with the writer.
func (c *Capture) WriteTo(w io.Writer) (int64, error) {
	sw := newSectionWriter(w, c.Yield)
	sw.section(sectionMeta, c.meta())
	for _, ts := range c.tenants {
		c.writeTenant(sw, ts)
	}
	c.writeRequests(sw)
	sw.section(sectionEnd, binary.AppendUvarint(nil, uint64(sw.sections)))
	if err := sw.flush(); err != nil {
		return sw.written, fmt.Errorf("write snapshot at revision %d: %w", c.state.revision, err)
	}
	return sw.written, nil
}

func (c *Capture) meta() []byte {
	b := binary.AppendUvarint(nil, c.state.revision)
	b = binary.AppendUvarint(b, c.state.horizon)
	b = binary.AppendVarint(b, c.state.time)
	b = appendString(b, c.state.clusterID)
	b = appendString(b, string(c.state.secret))
	b = binary.AppendUvarint(b, c.state.incarnation)
	b = binary.AppendVarint(b, c.floor)
	return binary.AppendUvarint(b, uint64(len(c.tenants)))
}

func (c *Capture) writeTenant(sw *sectionWriter, ts captured) {
	b := appendString(nil, ts.info.Name)
	sw.section(sectionTenant, binary.AppendUvarint(b, ts.info.Incarnation))
	block := newFactBlock(ts.gen, ts.nodes, sw.yield)
	times, written := &timeline{seconds: ts.timeline.seconds}, uint32(0) // with the references of the loaded facts
	for ref := uint32(1); ref <= ts.facts && sw.err == nil; ref++ {
		created, deleted, keep := c.lifetime(&ts, ref)
		f := ts.gen.facts.at(ref)
		if !keep || !c.selection.hasFact(f) || faulty.SnapshotDrops && ref == ts.facts {
			continue
		}
		block.add(f, created, deleted)
		written++
		times.noteFact(written, ts.timeline.hourOf(ref))
		if block.isFull() {
			sw.section(sectionFacts, block.encode())
			block.reset()
		}
	}
	if block.n > 0 {
		sw.section(sectionFacts, block.encode())
	}
	c.writeRecords(sw, ts.gen)
	if c.selection == nil {
		writeTimeline(sw, times)
	}
}

// lifetime returns the revisions at which a fact was created and deleted, as of the
// captured revision, and whether it must be stored: whether a view between the
// horizon and that revision can see it. created is 0 if the fact was created at
// or below the horizon. Call it in ascending order of ref.
func (c *Capture) lifetime(ts *captured, ref uint32) (created, deleted uint64, keep bool) {
	if created = ts.creationTimes.of(ref); created <= c.state.horizon {
		created = 0
	}
	if deleted = ts.gen.deleted(ts.gen.facts.at(ref)); deleted > c.state.revision {
		deleted = 0
	}
	return created, deleted, deleted == 0 || deleted > c.state.horizon
}

func (c *Capture) writeRecords(sw *sectionWriter, g *generation) {
	var b []byte
	for _, v := range g.records.retained(c.state.horizon, c.state.revision) {
		if !c.selection.hasRecord(v.key) {
			continue
		}
		b = appendString(b, v.key)
		b = append(b, boolByte(v.isDeletion))
		b = appendString(b, string(v.value))
		b = binary.AppendUvarint(b, v.created)
		if len(b) >= bytesPerSection {
			sw.section(sectionRecords, b)
			b = nil
		}
	}
	if len(b) > 0 {
		sw.section(sectionRecords, b)
	}
}

func (c *Capture) writeRequests(sw *sectionWriter) {
	var b []byte
	for _, q := range c.requests {
		b = q.append(b)
		if len(b) >= bytesPerSection {
			sw.section(sectionRequests, b)
			b = nil
		}
	}
	if len(b) > 0 {
		sw.section(sectionRequests, b)
	}
}

func (q *request) append(b []byte) []byte {
	b = appendString(b, q.key.tenant)
	b = binary.AppendUvarint(b, q.key.incarnation)
	b = appendString(b, q.key.actor)
	b = appendString(b, q.key.id)
	b = append(b, q.body[:]...)
	b = append(b, byte(q.outcome.Code))
	b = binary.AppendUvarint(b, q.outcome.Revision)
	b = binary.AppendUvarint(b, uint64(q.outcome.Index))
	counts := q.outcome.Counts
	for _, n := range [...]int{counts.Created, counts.Changed, counts.Deleted, counts.Unchanged} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return appendString(b, q.outcome.Detail)
}

func (r *reader) request() request {
	q := request{key: requestKey{tenant: r.string(), incarnation: r.uvarint(), actor: r.string(), id: r.string()}}
	for i := range q.body {
		q.body[i] = r.byte()
	}
	q.outcome = Outcome{Code: Code(r.byte()), Revision: r.uvarint(), Index: int(r.uvarint())}
	q.outcome.Counts = WriteCounts{Created: int(r.uvarint()), Changed: int(r.uvarint()), Deleted: int(r.uvarint()), Unchanged: int(r.uvarint())}
	q.outcome.Detail = r.string()
	created, err := requestTime(q.key.id)
	if err != nil {
		r.fail(err)
	}
	q.created = created
	return q
}

// sectionWriter compresses and writes sections. After the first error it does
// nothing.
type sectionWriter struct {
	w        *bufio.Writer
	deflate  *flate.Writer
	packed   bytes.Buffer
	sections int
	written  int64
	yield    func()
	err      error
}

func newSectionWriter(w io.Writer, yield func()) *sectionWriter {
	sw := &sectionWriter{w: bufio.NewWriterSize(w, writeBuffer), yield: yield}
	if yield == nil {
		sw.yield = func() {}
	}
	sw.deflate, _ = flate.NewWriter(nil, flate.BestSpeed) // cannot fail: the level is valid
	sw.write(fmt.Appendf(nil, "%s%d\n", snapshotPrefix, snapshotFormat))
	return sw
}

func (sw *sectionWriter) write(b []byte) {
	for part := range slices.Chunk(b, bytesPerYield) {
		if sw.err != nil {
			return
		}
		var n int
		n, sw.err = sw.w.Write(part)
		sw.written += int64(n)
		sw.yield()
	}
}

func (sw *sectionWriter) section(kind sectionKind, payload []byte) {
	if sw.err != nil {
		return
	}
	sw.packed.Reset()
	sw.deflate.Reset(&sw.packed)
	for rest := payload; len(rest) > 0; sw.yield() {
		n := min(len(rest), bytesPerYield)
		if _, sw.err = sw.deflate.Write(rest[:n]); sw.err != nil {
			return
		}
		// Without Flush, it compresses 64 KiB at a time, which takes 0.7 ms.
		if sw.err = sw.deflate.Flush(); sw.err != nil {
			return
		}
		rest = rest[n:]
	}
	if sw.err = sw.deflate.Close(); sw.err != nil {
		return
	}
	sw.write(frame(kind, len(payload), sw.packed.Bytes()))
	sw.write(sw.packed.Bytes())
	sw.sections++
}

func frame(kind sectionKind, unpacked int, packed []byte) []byte {
	var f [frameBytes]byte
	f[0] = byte(kind)
	binary.LittleEndian.PutUint32(f[1:], uint32(unpacked))
	binary.LittleEndian.PutUint32(f[5:], uint32(len(packed)))
	sum := crc32.Update(crc32.Checksum(f[:9], castagnoli), castagnoli, packed)
	binary.LittleEndian.PutUint32(f[9:], sum)
	return f[:]
}

func (sw *sectionWriter) flush() error {
	if sw.err == nil {
		sw.err = sw.w.Flush()
	}
	return sw.err
}
