package datacmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// spiceDBSource is a moveSource that speaks authzed.api.v1.
type spiceDBSource struct {
	io       *cli.IO
	reads    *cli.Servers
	watching *cli.Servers // a second one, because watch has its own goroutine
}

func dialSpiceDB(env *cli.Env, o *moveOptions) (s *spiceDBSource, err error) {
	s = &spiceDBSource{io: env.IO}
	if s.reads, err = o.Dial(env, o.spicedb); err != nil {
		return nil, err
	}
	if s.watching, err = o.Dial(env, o.spicedb); err != nil {
		s.reads.Close()
		return nil, err
	}
	return s, nil
}

func (s *spiceDBSource) close() {
	s.reads.Close()
	s.watching.Close()
}

func (s *spiceDBSource) snapshot(ctx context.Context) (*moveSnapshot, error) {
	reply, err := readSourceSchema(ctx, s.reads)
	if err != nil {
		return nil, sourceError("read the schema of", err)
	}
	at := reply.GetReadAt()
	if at.GetToken() == "" {
		return nil, fmt.Errorf("%s does not say at which revision it has read the schema; upgrade it", s.reads.Addr())
	}
	return &moveSnapshot{
		begin:    &pb.BeginRestoreRequest{Source: fmt.Sprintf("spicedb-%.16x", sha256.Sum256([]byte(s.reads.Addr()))), Schema: reply.GetSchemaText()},
		position: at.GetToken(),
		tuples:   func(visit func(tuple.Tuple) error) error { return s.export(ctx, at, visit) },
	}, nil
}

func readSourceSchema(ctx context.Context, from *cli.Servers) (*v1.ReadSchemaResponse, error) {
	return cli.Call(ctx, from.Retrying, v1.NewSchemaServiceClient, v1.SchemaServiceClient.ReadSchema, &v1.ReadSchemaRequest{})
}

// export visits the tuples at a revision. After a lost connection it continues at its cursor.
func (s *spiceDBSource) export(ctx context.Context, at *v1.ZedToken, visit func(tuple.Tuple) error) error {
	var cursor *v1.Cursor
	err := (&cli.Stream[v1.PermissionsServiceClient, v1.ExportBulkRelationshipsRequest, v1.ExportBulkRelationshipsResponse]{
		Client: v1.NewPermissionsServiceClient, Method: v1.PermissionsServiceClient.ExportBulkRelationships, LargeMessages: true, Retry: cli.RetryUntilTimeout,
		NextRequest: func() *v1.ExportBulkRelationshipsRequest {
			return &v1.ExportBulkRelationshipsRequest{
				Consistency: &v1.Consistency{Requirement: &v1.Consistency_AtExactSnapshot{AtExactSnapshot: at}}, OptionalCursor: cursor,
			}
		},
		Handle: func(reply *v1.ExportBulkRelationshipsResponse) error {
			for _, r := range reply.GetRelationships() {
				t, err := tupleOfRelationship(r)
				if err == nil {
					err = visit(t)
				}
				if err != nil {
					return err
				}
			}
			cursor = cmp.Or(reply.GetAfterResultCursor(), cursor)
			return nil
		},
	}).Run(ctx, s.reads)
	return sourceError("export from", err)
}

var errSchemaChanged = errors.New("the schema of the source has changed")

func (s *spiceDBSource) watch(ctx context.Context, from *moveSnapshot, visit func([]update) error) error {
	at, isLost := from.position, false
	kinds := []v1.WatchKind{
		v1.WatchKind_WATCH_KIND_INCLUDE_RELATIONSHIP_UPDATES, v1.WatchKind_WATCH_KIND_INCLUDE_CHECKPOINTS, v1.WatchKind_WATCH_KIND_INCLUDE_SCHEMA_UPDATES,
	}
	stream := &cli.Stream[v1.WatchServiceClient, v1.WatchRequest, v1.WatchResponse]{
		Client: v1.NewWatchServiceClient, Method: v1.WatchServiceClient.Watch, LargeMessages: true, IdleTimeout: cli.WatchIdleTimeout,
		NextRequest: func() *v1.WatchRequest {
			return &v1.WatchRequest{OptionalStartCursor: &v1.ZedToken{Token: at}, OptionalUpdateKinds: kinds}
		},
		Handle: func(reply *v1.WatchResponse) error {
			if reply.GetSchemaUpdated() { // services write the same schema at each start
				if now, err := readSourceSchema(ctx, s.watching); err != nil || !isSameSchema(ctx, now.GetSchemaText(), from.begin.GetSchema()) {
					return cmp.Or(err, errSchemaChanged)
				}
			}
			changes, err := updatesOfWatch(reply)
			if err == nil && len(changes) > 0 {
				err = visit(changes)
			}
			if err == nil {
				at, isLost = cmp.Or(reply.GetChangesThrough().GetToken(), at), false
			}
			return err
		},
	}
	for {
		err := stream.Run(ctx, s.watching)
		if len(kinds) == 3 && strings.Contains(failover.Status(err).Message(), "schema watch unsupported") { // on MySQL
			kinds = kinds[:2] // the comparison at the end finds a changed schema
			continue
		}
		switch cli.CodeOf(err) {
		case codes.DeadlineExceeded: // an idle source may send nothing
		case codes.Unavailable, codes.ResourceExhausted, codes.Aborted, codes.Internal, codes.Unknown, codes.Canceled:
			if !isLost && ctx.Err() == nil {
				isLost = true
				fmt.Fprintf(s.io.Err, "warning: %v; trying again\n", sourceError("watch", err))
			}
		default:
			if err != nil {
				return sourceError("watch", err)
			}
		}
		if !pause(ctx, reconnectPause) {
			return ctx.Err()
		}
	}
}

func updatesOfWatch(reply *v1.WatchResponse) (changes []update, err error) {
	for _, u := range reply.GetUpdates() {
		t, err := tupleOfRelationship(u.GetRelationship())
		if err != nil {
			return nil, err
		}
		switch u.GetOperation() {
		case v1.RelationshipUpdate_OPERATION_CREATE, v1.RelationshipUpdate_OPERATION_TOUCH:
			changes = append(changes, updateOf(t, pb.Update_OPERATION_TOUCH))
		case v1.RelationshipUpdate_OPERATION_DELETE:
			changes = append(changes, updateOf(t, pb.Update_OPERATION_DELETE))
		default:
			return nil, fmt.Errorf("the source has changed %s with the unknown operation %v", t.Key(), u.GetOperation())
		}
	}
	return changes, nil
}

func tupleOfRelationship(r *v1.Relationship) (t tuple.Tuple, err error) {
	subject := r.GetSubject()
	t = tuple.Tuple{
		Object:   tuple.Object{Type: r.GetResource().GetObjectType(), ID: r.GetResource().GetObjectId()},
		Relation: r.GetRelation(),
		Subject:  tuple.Subject{Type: subject.GetObject().GetObjectType(), ID: subject.GetObject().GetObjectId(), Relation: subject.GetOptionalRelation()},
		Caveat:   r.GetOptionalCaveat().GetCaveatName(),
	}
	if t.Subject.Relation == tuple.Plain {
		t.Subject.Relation = ""
	}
	if at := r.GetOptionalExpiresAt(); at != nil {
		t.Expires, _ = tuple.ExpiryOf(at.AsTime())
		t.Expires = max(t.Expires, 1) // before 1970 it has expired, too
	}
	if values := r.GetOptionalCaveat().GetContext(); len(values.GetFields()) > 0 {
		var text []byte
		if text, err = json.Marshal(values.AsMap()); err == nil {
			t.Context, err = tuple.CanonicalContext(text)
		}
	}
	if err = cmp.Or(err, t.Key().Validate()); err != nil {
		return t, fmt.Errorf("tuple %q of the source: %w", t.Key(), err)
	}
	return t, nil
}

// sourceError converts an error of the source, so that it is neither retried nor explained like one of pemba.
func sourceError(verb string, err error) error {
	var remote *cli.RemoteError
	if !errors.As(err, &remote) {
		return err
	}
	text := fmt.Sprintf("%s the source %s: %s: %s", verb, remote.Addr, remote.Status.Code(), remote.Status.Message())
	switch code := remote.Status.Code(); {
	case code == codes.Unauthenticated || code == codes.PermissionDenied:
		text += "; check --from-key-file"
	case failover.IsTemporary(err):
		text += "; check the address, and --from-tls or --from-tls-ca"
	}
	return errors.New(text)
}
