package bench

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/internal/numfmt"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// minDrawn and maxDrawn limit the number of queries that a Draw generates. A Draw's budget is always at
	// least minDrawn checks, so that even the shortest run gets queries.
	minDrawn, maxDrawn = 100, 100_000
	// resultsPerCheck converts reads and lists into a cost in checks. Returning this many tuples or subjects
	// costs the server about as much as one check.
	resultsPerCheck = 20
	// drawLists is the maximum number of objects for which a Draw calls ListSubjects.
	drawLists = 2000
	// A Draw tries every subject type on the first drawProbes objects. After that, it tries only the types
	// that have returned results.
	drawProbes = 20
	// drawSubjects is the maximum number of subjects that a Draw uses from one list.
	drawSubjects = 100
	// A Draw checks a sample of random object-subject pairs to estimate how many are allowed. It always
	// checks minSample pairs, even if that exceeds its budget. fullSample pairs are enough for a good
	// estimate.
	minSample, fullSample = 50, 2000
)

// A Draw generates random checks for one permission from the tuples of a tenant, with a chosen ratio of
// allowed to denied checks. It does not write to the tenant.
//
// It finds allowed checks by listing the subjects of objects. If a list is complete, every other subject is
// known to be denied. That does not work for an object with a wildcard or with very many subjects. For such
// objects, it checks a sample of random object-subject pairs to estimate how many of the remaining pairs are
// allowed.
type Draw struct {
	Conn             grpc.ClientConnInterface
	Tenant           string
	Type, Permission string
	// Allowed is the desired share of allowed queries, from 0 to 1.
	Allowed float64
	Seed    uint64

	// Checks and Time describe the benchmark that will use the queries: how many checks it sends (zero if
	// unknown) and how long it runs. They also limit the work of the Draw itself. It costs the server no more
	// than the benchmark's checks, and takes at most half of the benchmark's time. It sends one request at a
	// time.
	Checks int
	Time   time.Duration

	// ReadsAll exempts the reading of tuples from these limits, so that the Draw samples the whole tenant.
	// Otherwise it may read only the oldest tuples. It then calls OnTruncated, if set, with their description.
	ReadsAll    bool
	OnTruncated func(tuplesRead string)
}

// A drawing holds the state of a Draw while it runs.
type drawing struct {
	Draw
	random *rand.Rand
	start  time.Time
	// spent is the work done so far, expressed as an equivalent number of checks.
	spent float64

	// The queries found so far are grouped by result: known to be allowed, known not to be allowed, and not
	// yet checked.
	allowed, others, unchecked []Query
	// sampled is the number of random queries checked so far. sampledAllowed is the number of those that were
	// allowed.
	sampled, sampledAllowed float64
	seen                    map[Query]bool
	// isListed reports whether all of an object's subjects of one type have been listed. The key is a query
	// with an empty subject ID.
	isListed map[Query]bool
}

// Lines generates the queries and returns them in random order. About d.Allowed of them are allowed. If the
// queries found are all allowed or all denied, no such mix is possible, and isMixed is false.
func (d Draw) Lines(ctx context.Context) (lines []decisionlog.Line, isMixed bool, err error) {
	if d.Checks == 0 {
		d.Checks = maxDrawn
	}
	d.Checks = min(max(d.Checks, minDrawn), maxDrawn)

	w := &drawing{Draw: d, random: newRandom(d.Seed), start: time.Now(), seen: map[Query]bool{}, isListed: map[Query]bool{}}
	if err := w.collect(ctx); err != nil {
		return nil, false, err
	}

	share := w.mixUnchecked()
	isMixed = (len(w.allowed) > 0 || share == 0) && (len(w.others) > 0 || share == 1)
	if len(w.allowed) == 0 {
		share = 0
	} else if len(w.others) == 0 {
		share = 1
	}

	// Use as many queries as possible while keeping the desired ratio and avoiding duplicates.
	n := float64(d.Checks)
	if share > 0 {
		n = min(n, float64(len(w.allowed))/share)
	}
	if share < 1 {
		n = min(n, float64(len(w.others))/(1-share))
	}
	// Always return at least minDrawn queries, even if a small tenant forces some to be duplicates.
	n = math.Floor(max(n, minDrawn))

	shuffle(w.random, w.allowed)
	shuffle(w.random, w.others)
	for i := range int(n) {
		from := w.others
		if float64(i) < math.Round(n*share) {
			from = w.allowed
		}
		q := from[i%len(from)]
		lines = append(lines, decisionlog.Line{Object: q.Object, Permission: q.Permission, Subject: q.Subject})
	}
	shuffle(w.random, lines)
	return lines, isMixed, nil
}

// mixUnchecked distributes the unchecked queries. If the sample's share of allowed queries is above the
// target, it appends them to w.allowed. Otherwise it appends them to w.others.
//
// That pool may now contain both allowed and denied queries. mixUnchecked returns the fraction of queries to
// take from w.allowed so that the overall mix still meets the target.
func (w *drawing) mixUnchecked() float64 {
	if len(w.unchecked) == 0 {
		return w.Allowed
	}
	expected := float64(len(w.unchecked)) * w.sampledAllowed / w.sampled
	if w.isSampleTooAllowed() {
		known := float64(len(w.allowed))
		w.allowed = append(w.allowed, w.unchecked...)
		return min(1, w.Allowed*float64(len(w.allowed))/(known+expected))
	}
	w.others = append(w.others, w.unchecked...)
	inOthers := expected / float64(len(w.others))
	if inOthers == 1 {
		return 1
	}
	return max(0, (w.Allowed-inOthers)/(1-inOthers))
}

func (w *drawing) isSampleTooAllowed() bool { return w.sampledAllowed > w.Allowed*w.sampled }

func shuffle[T any](random *rand.Rand, s []T) {
	random.Shuffle(len(s), func(i, k int) { s[i], s[k] = s[k], s[i] })
}

// hasSpent reports whether the drawing has used up the given fraction of its budget, in either checks or
// time.
func (w *drawing) hasSpent(share float64) bool {
	isLate := time.Since(w.start).Seconds() > share*w.Time.Seconds()/2
	return w.spent >= share*float64(w.Checks) || (isLate && w.spent >= share*minDrawn)
}

// A drawing has four phases: it reads objects, lists subjects, reads subjects and sends checks. Each phase
// ends when the total work so far reaches the following fraction of the budget.
const objectsShare, listsShare, subjectsShare, checksShare = 0.2, 0.6, 0.8, 1.0

// collect queries the tenant to fill w.allowed, w.others and w.unchecked. If it succeeds, it has found at
// least one query.
func (w *drawing) collect(ctx context.Context) error {
	objects, err := w.readIDs(ctx, &pb.TupleFilter{Type: w.Type}, objectsShare, func(t *pb.Tuple) string { return t.GetObject().GetId() })
	if err != nil {
		return err
	}
	if len(objects) == 0 {
		return fmt.Errorf("no tuple has an object of type %s", w.Type)
	}
	shuffle(w.random, objects)
	objects, types, err := w.addListed(ctx, objects[:min(len(objects), drawLists)])
	if err != nil {
		return err
	}
	var subjects []tuple.Subject
	for i, typ := range types {
		share := listsShare + (subjectsShare-listsShare)*float64(i+1)/float64(len(types))
		ids, err := w.readIDs(ctx, &pb.TupleFilter{Subject: &pb.SubjectFilter{Type: typ}}, share, func(t *pb.Tuple) string { return t.GetSubject().GetId() })
		if err != nil {
			return err
		}
		for _, id := range ids {
			subjects = append(subjects, tuple.Subject{Type: typ, ID: id})
		}
	}
	if len(subjects) == 0 {
		return errors.New("no tuple names a single subject")
	}
	return w.addPairs(ctx, objects, subjects)
}

func (w *drawing) query(object string, subject tuple.Subject) Query {
	return Query{Object: tuple.Object{Type: w.Type, ID: object}, Permission: w.Permission, Subject: subject}
}

func (w *drawing) add(q Query, d pb.Decision) {
	w.seen[q] = true
	if d == pb.Decision_DECISION_ALLOWED {
		w.allowed = append(w.allowed, q)
	} else {
		w.others = append(w.others, q)
	}
}

// addPairs adds queries for random pairs of an object and a subject. Usually, most of them are denied.
func (w *drawing) addPairs(ctx context.Context, objects []string, subjects []tuple.Subject) error {
	for range min(2*w.Checks, 10*len(objects)*len(subjects)) {
		q := w.query(objects[w.random.IntN(len(objects))], subjects[w.random.IntN(len(subjects))])
		// If the sample has too few denied pairs, keep checking. There is no other way to find them.
		needsChecks := w.sampled < fullSample || w.isSampleTooAllowed()
		switch {
		case w.seen[q]:
			// Skip duplicates.
		case w.isListed[w.query(q.Object.ID, tuple.Subject{Type: q.Subject.Type})]:
			w.add(q, pb.Decision_DECISION_DENIED)
		case w.sampled < minSample || (needsChecks && !w.hasSpent(checksShare)):
			if err := w.check(ctx, q); err != nil {
				return err
			}
		default:
			w.seen[q] = true
			w.unchecked = append(w.unchecked, q)
		}
	}
	return nil
}

// check sends q to the server, and records the decision as part of the sample.
func (w *drawing) check(ctx context.Context, q Query) error {
	// Use a batch, so that an error in evaluating q does not fail the whole request.
	response, err := pb.NewPermissionServiceClient(w.Conn).BatchCheck(ctx, newBatchMessage([]Query{q}, w.Tenant))
	if err != nil {
		return err
	}
	if len(response.GetResults()) != 1 {
		return fmt.Errorf("%d results for a batch of 1", len(response.GetResults()))
	}
	decision := response.GetResults()[0].GetDecision()
	w.add(q, decision)
	w.spent++
	w.sampled++
	if decision == pb.Decision_DECISION_ALLOWED {
		w.sampledAllowed++
	}
	return nil
}

// addListed calls ListSubjects on the objects and adds a query for each subject found. It stops when its
// budget runs out, but always handles at least one object. It returns the objects that it handled and the
// subject types that it found. If it found none, it returns all subject types in the schema instead.
func (w *drawing) addListed(ctx context.Context, objects []string) (listed, types []string, err error) {
	types, err = w.subjectTypes(ctx)
	if err != nil {
		return nil, nil, err
	}
	var found []string
	for i, id := range objects {
		if i > 0 && w.hasSpent(listsShare) {
			break
		}
		if i >= drawProbes && len(found) > 0 {
			types = found
		}
		for _, typ := range types {
			n, err := w.listSubjects(ctx, id, typ)
			if err != nil {
				return nil, nil, err
			}
			if n > 0 && !slices.Contains(found, typ) {
				found = append(found, typ)
			}
		}
		listed = append(listed, id)
	}
	if len(found) == 0 {
		return listed, types, nil
	}
	return listed, found, nil
}

// subjectTypes returns the types that the schema allows as direct subjects, as opposed to usersets.
func (w *drawing) subjectTypes(ctx context.Context) (types []string, err error) {
	described, err := pb.NewSchemaServiceClient(w.Conn).DescribeSchema(ctx, &pb.DescribeSchemaRequest{Tenant: w.Tenant})
	if err != nil {
		return nil, err
	}
	for _, t := range described.GetTypes() {
		for _, r := range t.GetRelations() {
			for _, kind := range r.GetSubjectKinds() {
				if kind.GetRelation() == "" && !slices.Contains(types, kind.GetType()) {
					types = append(types, kind.GetType())
				}
			}
		}
	}
	return types, nil
}

// listSubjects adds a query for each subject of type typ that has the permission on object, and
// returns the length of the list.
func (w *drawing) listSubjects(ctx context.Context, object, typ string) (n int, err error) {
	stream, err := pb.NewPermissionServiceClient(w.Conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
		Tenant:             w.Tenant,
		Object:             &pb.Object{Type: w.Type, Id: object},
		Permission:         w.Permission,
		SubjectType:        typ,
		Limit:              drawSubjects,
		IncludeConditional: true,
		IncludeErrors:      true,
	})
	if err != nil {
		return 0, err
	}

	hasWildcard := false
	var excluded []string
	err = receiveWhile(stream, func(m *pb.ListSubjectsResponse) bool {
		for _, s := range m.GetSubjects() {
			n++
			if s.GetId() == "*" {
				hasWildcard = true
				excluded = s.GetExcludedIds()
			} else {
				w.add(w.query(object, tuple.Subject{Type: typ, ID: s.GetId()}), s.GetDecision())
			}
		}
		return true
	})

	for _, id := range excluded {
		// Skip subjects that were already seen. A conditionally excluded subject is reported twice, as a
		// result and as an exclusion.
		if q := w.query(object, tuple.Subject{Type: typ, ID: id}); n < drawSubjects && !w.seen[q] {
			n++
			w.add(q, pb.Decision_DECISION_DENIED)
		}
	}

	w.spent += 1 + float64(n)/resultsPerCheck
	w.isListed[w.query(object, tuple.Subject{Type: typ})] = n < drawSubjects && !hasWildcard
	return n, err
}

// readIDs reads the tuples that match filter and extracts an ID from each by calling idOf. It returns a sample
// of the IDs, without duplicates or wildcards. Unless w.ReadsAll is set, it stops once the given fraction of
// the budget is used up.
func (w *drawing) readIDs(ctx context.Context, filter *pb.TupleFilter, share float64, idOf func(*pb.Tuple) string) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	request := &pb.ReadRequest{Tenant: w.Tenant, Filter: filter}
	if w.ReadsAll {
		// Stop the budget's clock during the read.
		began := time.Now()
		defer func() { w.start = w.start.Add(time.Since(began)) }()
	} else {
		request.Limit = uint32(resultsPerCheck * max(1, share*float64(w.Checks)-w.spent))
	}
	stream, err := pb.NewTupleServiceClient(w.Conn).Read(ctx, request)
	if err != nil {
		return nil, err
	}

	sample := idSample{ids: map[string]uint32{}}
	read := 0
	hasMore := false
	err = receiveWhile(stream, func(m *pb.ReadResponse) bool {
		for _, t := range m.GetTuples() {
			sample.add(idOf(t))
		}
		read += len(m.GetTuples())
		hasMore = m.GetCursor() != ""
		if w.ReadsAll {
			return true
		}
		w.spent += float64(len(m.GetTuples())) / resultsPerCheck
		return len(sample.ids) == 0 || !w.hasSpent(share)
	})

	if err == nil && hasMore && w.OnTruncated != nil {
		side := "an object of type " + filter.GetType()
		if filter.GetSubject() != nil {
			side = "a subject of type " + filter.GetSubject().GetType()
		}
		w.OnTruncated(fmt.Sprintf("the oldest %s tuples with %s", numfmt.Thousands(read), side))
	}
	return slices.Sorted(maps.Keys(sample.ids)), err
}

// An idSample holds up to maxDrawn distinct IDs. It keeps those whose hash has no bit of mask set, and widens
// the mask when it is full. So an ID's chance does not depend on when or how often it occurs.
type idSample struct {
	// ids maps each ID to its hash.
	ids  map[string]uint32
	mask uint32
}

func (s *idSample) add(id string) {
	if hash := crc32.ChecksumIEEE([]byte(id)); hash&s.mask == 0 && id != "*" {
		s.ids[id] = hash
	}
	if len(s.ids) > maxDrawn {
		s.mask = s.mask<<1 | 1
		maps.DeleteFunc(s.ids, func(_ string, hash uint32) bool { return hash&s.mask != 0 })
	}
}

// receiveWhile calls visit for each message of a stream, until the stream ends or visit returns false.
func receiveWhile[M any](stream grpc.ServerStreamingClient[M], visit func(*M) bool) error {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil || !visit(m) {
			return err
		}
	}
}
