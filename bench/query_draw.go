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

	dr := &drawing{Draw: d, random: newRandom(d.Seed), start: time.Now(), seen: map[Query]bool{}, isListed: map[Query]bool{}}
	if err := dr.collect(ctx); err != nil {
		return nil, false, err
	}

	share := dr.mixUnchecked()
	isMixed = (len(dr.allowed) > 0 || share == 0) && (len(dr.others) > 0 || share == 1)
	if len(dr.allowed) == 0 {
		share = 0
	} else if len(dr.others) == 0 {
		share = 1
	}

	// Use as many queries as possible while keeping the desired ratio and avoiding duplicates.
	n := float64(d.Checks)
	if share > 0 {
		n = min(n, float64(len(dr.allowed))/share)
	}
	if share < 1 {
		n = min(n, float64(len(dr.others))/(1-share))
	}
	// Always return at least minDrawn queries, even if a small tenant forces some to be duplicates.
	n = math.Floor(max(n, minDrawn))

	shuffle(dr.random, dr.allowed)
	shuffle(dr.random, dr.others)
	for i := range int(n) {
		from := dr.others
		if float64(i) < math.Round(n*share) {
			from = dr.allowed
		}
		q := from[i%len(from)]
		lines = append(lines, decisionlog.Line{Object: q.Object, Permission: q.Permission, Subject: q.Subject})
	}
	shuffle(dr.random, lines)
	return lines, isMixed, nil
}

// mixUnchecked distributes the unchecked queries. If the sample's share of allowed queries is above the
// target, it appends them to dr.allowed. Otherwise it appends them to dr.others.
//
// That pool may now contain both allowed and denied queries. mixUnchecked returns the fraction of queries to
// take from dr.allowed so that the overall mix still meets the target.
func (dr *drawing) mixUnchecked() float64 {
	if len(dr.unchecked) == 0 {
		return dr.Allowed
	}
	expected := float64(len(dr.unchecked)) * dr.sampledAllowed / dr.sampled
	if dr.isSampleTooAllowed() {
		known := float64(len(dr.allowed))
		dr.allowed = append(dr.allowed, dr.unchecked...)
		return min(1, dr.Allowed*float64(len(dr.allowed))/(known+expected))
	}
	dr.others = append(dr.others, dr.unchecked...)
	inOthers := expected / float64(len(dr.others))
	if inOthers == 1 {
		return 1
	}
	return max(0, (dr.Allowed-inOthers)/(1-inOthers))
}

func (dr *drawing) isSampleTooAllowed() bool { return dr.sampledAllowed > dr.Allowed*dr.sampled }

func shuffle[T any](random *rand.Rand, s []T) {
	random.Shuffle(len(s), func(i, k int) { s[i], s[k] = s[k], s[i] })
}

// hasSpent reports whether the drawing has used up the given fraction of its budget, in either checks or
// time.
func (dr *drawing) hasSpent(share float64) bool {
	isLate := time.Since(dr.start).Seconds() > share*dr.Time.Seconds()/2
	return dr.spent >= share*float64(dr.Checks) || (isLate && dr.spent >= share*minDrawn)
}

// A drawing has four phases: it reads objects, lists subjects, reads subjects and sends checks. Each phase
// ends when the total work so far reaches the following fraction of the budget.
const objectsShare, listsShare, subjectsShare, checksShare = 0.2, 0.6, 0.8, 1.0

// collect queries the tenant to fill dr.allowed, dr.others and dr.unchecked. If it succeeds, it has found at
// least one query.
func (dr *drawing) collect(ctx context.Context) error {
	objects, err := dr.readIDs(ctx, &pb.TupleFilter{Type: dr.Type}, objectsShare, func(t *pb.Tuple) string { return t.GetObject().GetId() })
	if err != nil {
		return err
	}
	if len(objects) == 0 {
		return fmt.Errorf("no tuple has an object of type %s", dr.Type)
	}
	shuffle(dr.random, objects)
	objects, types, err := dr.addListed(ctx, objects[:min(len(objects), drawLists)])
	if err != nil {
		return err
	}
	var subjects []tuple.Subject
	for i, typ := range types {
		share := listsShare + (subjectsShare-listsShare)*float64(i+1)/float64(len(types))
		ids, err := dr.readIDs(ctx, &pb.TupleFilter{Subject: &pb.SubjectFilter{Type: typ}}, share, func(t *pb.Tuple) string { return t.GetSubject().GetId() })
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
	return dr.addPairs(ctx, objects, subjects)
}

func (dr *drawing) query(object string, subject tuple.Subject) Query {
	return Query{Object: tuple.Object{Type: dr.Type, ID: object}, Permission: dr.Permission, Subject: subject}
}

func (dr *drawing) add(q Query, d pb.Decision) {
	dr.seen[q] = true
	if d == pb.Decision_DECISION_ALLOWED {
		dr.allowed = append(dr.allowed, q)
	} else {
		dr.others = append(dr.others, q)
	}
}

// addPairs adds queries for random pairs of an object and a subject. Usually, most of them are denied.
func (dr *drawing) addPairs(ctx context.Context, objects []string, subjects []tuple.Subject) error {
	for range min(2*dr.Checks, 10*len(objects)*len(subjects)) {
		q := dr.query(objects[dr.random.IntN(len(objects))], subjects[dr.random.IntN(len(subjects))])
		// If the sample has too few denied pairs, keep checking. There is no other way to find them.
		needsChecks := dr.sampled < fullSample || dr.isSampleTooAllowed()
		switch {
		case dr.seen[q]:
			// Skip duplicates.
		case dr.isListed[dr.query(q.Object.ID, tuple.Subject{Type: q.Subject.Type})]:
			dr.add(q, pb.Decision_DECISION_DENIED)
		case dr.sampled < minSample || (needsChecks && !dr.hasSpent(checksShare)):
			if err := dr.check(ctx, q); err != nil {
				return err
			}
		default:
			dr.seen[q] = true
			dr.unchecked = append(dr.unchecked, q)
		}
	}
	return nil
}

// check sends q to the server, and records the decision as part of the sample.
func (dr *drawing) check(ctx context.Context, q Query) error {
	// Use a batch, so that an error in evaluating q does not fail the whole request.
	response, err := pb.NewPermissionServiceClient(dr.Conn).BatchCheck(ctx, newBatchMessage([]Query{q}, dr.Tenant))
	if err != nil {
		return err
	}
	if len(response.GetResults()) != 1 {
		return fmt.Errorf("%d results for a batch of 1", len(response.GetResults()))
	}
	decision := response.GetResults()[0].GetDecision()
	dr.add(q, decision)
	dr.spent++
	dr.sampled++
	if decision == pb.Decision_DECISION_ALLOWED {
		dr.sampledAllowed++
	}
	return nil
}

// addListed calls ListSubjects on the objects and adds a query for each subject found. It stops when its
// budget runs out, but always handles at least one object. It returns the objects that it handled and the
// subject types that it found. If it found none, it returns all subject types in the schema instead.
func (dr *drawing) addListed(ctx context.Context, objects []string) (listed, types []string, err error) {
	types, err = dr.subjectTypes(ctx)
	if err != nil {
		return nil, nil, err
	}
	var found []string
	for i, id := range objects {
		if i > 0 && dr.hasSpent(listsShare) {
			break
		}
		if i >= drawProbes && len(found) > 0 {
			types = found
		}
		for _, typ := range types {
			n, err := dr.listSubjects(ctx, id, typ)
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
func (dr *drawing) subjectTypes(ctx context.Context) (types []string, err error) {
	described, err := pb.NewSchemaServiceClient(dr.Conn).DescribeSchema(ctx, &pb.DescribeSchemaRequest{Tenant: dr.Tenant})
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
func (dr *drawing) listSubjects(ctx context.Context, object, typ string) (n int, err error) {
	stream, err := pb.NewPermissionServiceClient(dr.Conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
		Tenant:             dr.Tenant,
		Object:             &pb.Object{Type: dr.Type, Id: object},
		Permission:         dr.Permission,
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
				dr.add(dr.query(object, tuple.Subject{Type: typ, ID: s.GetId()}), s.GetDecision())
			}
		}
		return true
	})

	for _, id := range excluded {
		// Skip subjects that were already seen. A conditionally excluded subject is reported twice, as a
		// result and as an exclusion.
		if q := dr.query(object, tuple.Subject{Type: typ, ID: id}); n < drawSubjects && !dr.seen[q] {
			n++
			dr.add(q, pb.Decision_DECISION_DENIED)
		}
	}

	dr.spent += 1 + float64(n)/resultsPerCheck
	dr.isListed[dr.query(object, tuple.Subject{Type: typ})] = n < drawSubjects && !hasWildcard
	return n, err
}

// readIDs reads the tuples that match filter and extracts an ID from each by calling idOf. It returns a sample
// of the IDs, without duplicates or wildcards. Unless dr.ReadsAll is set, it stops once the given fraction of
// the budget is used up.
func (dr *drawing) readIDs(ctx context.Context, filter *pb.TupleFilter, share float64, idOf func(*pb.Tuple) string) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	request := &pb.ReadRequest{Tenant: dr.Tenant, Filter: filter}
	if dr.ReadsAll {
		// Stop the budget's clock during the read.
		began := time.Now()
		defer func() { dr.start = dr.start.Add(time.Since(began)) }()
	} else {
		request.Limit = uint32(resultsPerCheck * max(1, share*float64(dr.Checks)-dr.spent))
	}
	stream, err := pb.NewTupleServiceClient(dr.Conn).Read(ctx, request)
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
		if dr.ReadsAll {
			return true
		}
		dr.spent += float64(len(m.GetTuples())) / resultsPerCheck
		return len(sample.ids) == 0 || !dr.hasSpent(share)
	})

	if err == nil && hasMore && dr.OnTruncated != nil {
		side := "an object of type " + filter.GetType()
		if filter.GetSubject() != nil {
			side = "a subject of type " + filter.GetSubject().GetType()
		}
		dr.OnTruncated(fmt.Sprintf("the oldest %s tuples with %s", numfmt.Thousands(read), side))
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
