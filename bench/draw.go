package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/decisionlog"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// drawTuples limits the tuples that a Draw reads to find objects, and again for each type of
	// subject.
	drawTuples = 1_000_000
	// drawLists limits the number of objects whose subjects are listed.
	drawLists = 2000
	// drawProbes is the number of objects for which every type of subject is tried. Later lists use
	// only the types that have had results.
	drawProbes = 100
	// drawSubjects limits the subjects that are taken from each list.
	drawSubjects = 100
	// drawQuestions limits the number of questions.
	drawQuestions = 100_000
)

// A Draw generates questions about one permission from the tuples of a tenant. It writes nothing.
type Draw struct {
	Conn             grpc.ClientConnInterface
	Tenant           string
	Type, Permission string
	// Allowed is the desired share of allowed questions, from 0 to 1.
	Allowed float64
	Seed    uint64
}

// Lines returns the questions in random order. Candidates come from ListSubjects and from random
// pairs of object and subject, and a batch check sorts them into allowed and other questions.
// isMixed is false if the desired share cannot be met, because all questions are of one kind.
func (d Draw) Lines(ctx context.Context) (lines []decisionlog.Line, isMixed bool, err error) {
	random := newRandom(d.Seed)
	candidates, err := d.candidates(ctx, random)
	if err != nil {
		return nil, false, err
	}
	allowed, others, err := d.classify(ctx, candidates)
	if err != nil {
		return nil, false, err
	}
	share := d.Allowed
	if len(allowed) == 0 {
		share = 0
	} else if len(others) == 0 {
		share = 1
	}
	// Choose the largest number of questions that reaches the share without repeating any.
	n := float64(drawQuestions)
	if share > 0 {
		n = min(n, float64(len(allowed))/share)
	}
	if share < 1 {
		n = min(n, float64(len(others))/(1-share))
	}
	// In a small tenant, repeat questions so that the share can still be met.
	n = math.Floor(max(n, 100))
	for i := range int(n) {
		from := others
		if float64(i) < math.Round(n*share) {
			from = allowed
		}
		q := from[i%len(from)]
		lines = append(lines, decisionlog.Line{Object: q.Object, Permission: q.Permission, Subject: q.Subject})
	}
	shuffle(random, lines)
	return lines, share == d.Allowed, nil
}

func shuffle[T any](random *rand.Rand, s []T) {
	random.Shuffle(len(s), func(i, k int) { s[i], s[k] = s[k], s[i] })
}

// candidates returns at least one question, without duplicates.
func (d Draw) candidates(ctx context.Context, random *rand.Rand) ([]Question, error) {
	objects, err := d.readIDs(ctx, &pb.TupleFilter{Type: d.Type}, func(t *pb.Tuple) string { return t.GetObject().GetId() })
	if err != nil {
		return nil, err
	}
	if len(objects) == 0 {
		return nil, fmt.Errorf("no tuple has an object of type %s", d.Type)
	}
	shuffle(random, objects)
	var all []Question
	seen := map[Question]bool{}
	add := func(object string, subject tuple.Subject) {
		q := Question{Object: tuple.Object{Type: d.Type, ID: object}, Permission: d.Permission, Subject: subject}
		if !seen[q] {
			seen[q] = true
			all = append(all, q)
		}
	}
	// Listed subjects give questions that are likely to be allowed.
	types, err := d.listSubjects(ctx, objects[:min(len(objects), drawLists)], add)
	if err != nil {
		return nil, err
	}
	// Random pairs give questions that are likely to be denied.
	var subjects []tuple.Subject
	for _, typ := range types {
		ids, err := d.readIDs(ctx, &pb.TupleFilter{Subject: &pb.SubjectFilter{Type: typ}}, func(t *pb.Tuple) string { return t.GetSubject().GetId() })
		if err != nil {
			return nil, err
		}
		for _, id := range ids {
			subjects = append(subjects, tuple.Subject{Type: typ, ID: id})
		}
	}
	if len(subjects) == 0 {
		return nil, errors.New("no tuple names a single subject")
	}
	for range min(drawQuestions, 4*len(objects)*len(subjects)) {
		add(objects[random.IntN(len(objects))], subjects[random.IntN(len(subjects))])
	}
	shuffle(random, all)
	return all, nil
}

// listSubjects calls add for subjects that may have the permission on one of the objects, and returns
// the types of these subjects. If it finds no subject, it returns every type that the schema allows
// as a subject.
func (d Draw) listSubjects(ctx context.Context, objects []string, add func(string, tuple.Subject)) ([]string, error) {
	described, err := pb.NewSchemaServiceClient(d.Conn).DescribeSchema(ctx, &pb.DescribeSchemaRequest{Tenant: d.Tenant})
	if err != nil {
		return nil, err
	}
	// Collect the types that the schema allows as single subjects.
	var types, found []string
	for _, t := range described.GetTypes() {
		for _, r := range t.GetRelations() {
			for _, kind := range r.GetSubjectKinds() {
				if kind.GetRelation() == "" && !slices.Contains(types, kind.GetType()) {
					types = append(types, kind.GetType())
				}
			}
		}
	}
	for i, id := range objects {
		if i >= drawProbes && len(found) > 0 {
			types = found
		}
		for _, typ := range types {
			stream, err := pb.NewPermissionServiceClient(d.Conn).ListSubjects(ctx, &pb.ListSubjectsRequest{
				Tenant: d.Tenant, Object: &pb.Object{Type: d.Type, Id: id}, Permission: d.Permission, SubjectType: typ, Limit: drawSubjects,
			})
			err = receiveAll(stream, err, func(m *pb.ListSubjectsResponse) {
				for _, s := range m.GetSubjects() {
					if !slices.Contains(found, typ) {
						found = append(found, typ)
					}
					if s.GetId() != "*" {
						add(id, tuple.Subject{Type: typ, ID: s.GetId()})
					}
				}
			})
			if err != nil {
				return nil, err
			}
		}
	}
	if len(found) == 0 {
		return types, nil
	}
	return found, nil
}

// readIDs returns the distinct IDs in the tuples that match, without the wildcard.
func (d Draw) readIDs(ctx context.Context, filter *pb.TupleFilter, idOf func(*pb.Tuple) string) (ids []string, err error) {
	seen := map[string]bool{"*": true}
	stream, err := pb.NewTupleServiceClient(d.Conn).Read(ctx, &pb.ReadRequest{Tenant: d.Tenant, Filter: filter, Limit: drawTuples})
	err = receiveAll(stream, err, func(m *pb.ReadResponse) {
		for _, t := range m.GetTuples() {
			if id := idOf(t); !seen[id] {
				seen[id] = true
				ids = append(ids, id)
			}
		}
	})
	return ids, err
}

// receiveAll calls visit for each message of a stream. err is the error from opening the stream, and
// is returned if it is not nil.
func receiveAll[M any](stream grpc.ServerStreamingClient[M], err error, visit func(*M)) error {
	for err == nil {
		var m *M
		m, err = stream.Recv()
		if err == nil {
			visit(m)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// classify asks the server and splits the questions into the allowed ones and all others.
func (d Draw) classify(ctx context.Context, questions []Question) (allowed, others []Question, err error) {
	for batch := range slices.Chunk(questions, 500) {
		answer, err := pb.NewPermissionServiceClient(d.Conn).BatchCheck(ctx, newBatchMessage(batch, d.Tenant))
		if err != nil {
			return nil, nil, err
		}
		if len(answer.GetResults()) != len(batch) {
			return nil, nil, fmt.Errorf("%d results for a batch of %d", len(answer.GetResults()), len(batch))
		}
		for i, result := range answer.GetResults() {
			if result.GetDecision() == pb.Decision_DECISION_ALLOWED {
				allowed = append(allowed, batch[i])
			} else {
				others = append(others, batch[i])
			}
		}
	}
	return allowed, others, nil
}
