package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

// SpiceDB says how to reach the gRPC API of a SpiceDB.
type SpiceDB struct {
	// Addr is the address of the server, as HOST:PORT.
	Addr string

	// DialOptions must include the transport credentials, and the key if the server needs one.
	DialOptions []grpc.DialOption
}

// FromSpiceDB moves the schema and the tuples of a SpiceDB into a tenant, which must be new or have no
// schema. Differences between both sides are part of the Result, and not an error.
func FromSpiceDB(ctx context.Context, c *client.Client, server SpiceDB, tenant string, config Config) (Result, error) {
	options := append([]grpc.DialOption{grpc.WithChainUnaryInterceptor(invokeWithoutMetadata), grpc.WithChainStreamInterceptor(openWithoutMetadata)},
		server.DialOptions...)
	pool, err := failover.Open(failover.Config{Addrs: []string{server.Addr}, DialOptions: options})
	if err != nil {
		return Result{}, err
	}
	defer pool.Close()
	source := &spiceDBSource{addr: server.Addr, pool: pool, config: config, target: c, tenant: tenant}
	m := &move{client: c, config: config, source: source, result: Result{Tenant: tenant}}
	return m.run(ctx)
}

// invokeWithoutMetadata keeps the metadata of a move's context from the source. That metadata is meant for
// pemba, such as the reason for the move.
func invokeWithoutMetadata(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	return invoke(metadata.NewOutgoingContext(ctx, nil), method, request, reply, conn, options...)
}

// openWithoutMetadata does for streams what invokeWithoutMetadata does for unary calls.
func openWithoutMetadata(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return open(metadata.NewOutgoingContext(ctx, nil), desc, conn, method, options...)
}

// spiceDBSource is a source that speaks authzed.api.v1.
type spiceDBSource struct {
	addr   string
	pool   *failover.Pool
	config Config

	// target and tenant say where apply writes.
	target *client.Client
	tenant string
}

// watchIdleTimeout is how long a watch waits for a message before it connects again.
const watchIdleTimeout = 30 * time.Second

// largeMessages allows messages of up to 1 GiB, because one message may hold a whole transaction.
var largeMessages = grpc.MaxCallRecvMsgSize(1 << 30)

// newCall returns a call that ends after Config.Timeout without progress.
func (s *spiceDBSource) newCall(policy failover.Policy) *failover.Call {
	policy.Timeout = s.config.Timeout
	policy.SplitTimeout = true
	call := s.pool.NewCall(0, policy)
	return &call
}

func (s *spiceDBSource) snapshot(ctx context.Context) (*snapshot, error) {
	reply, err := s.readSchema(ctx)
	if err != nil {
		return nil, s.explain("read the schema of", err)
	}
	revision := reply.GetReadAt()
	if revision.GetToken() == "" {
		return nil, fmt.Errorf("%s does not say at which revision it has read the schema; upgrade it", s.addr)
	}
	for _, warning := range wildcardWarnings(reply.GetSchemaText()) {
		s.config.Reporter.Warning(warning)
	}
	return &snapshot{
		id: fmt.Sprintf("spicedb-%.16x", sha256.Sum256([]byte(s.addr))), schema: reply.GetSchemaText(),
		position: revision.GetToken(), tuples: s.export(ctx, revision),
	}, nil
}

func (s *spiceDBSource) readSchema(ctx context.Context) (reply *v1.ReadSchemaResponse, err error) {
	call := s.newCall(failover.Policy{})
	_, err = call.Run(ctx, func(server *failover.Server) (_ *failover.Server, err error) {
		ctx, cancel := context.WithTimeout(ctx, call.AttemptTimeout(ctx, server))
		defer cancel()
		reply, err = v1.NewSchemaServiceClient(server.Conn).ReadSchema(ctx, &v1.ReadSchemaRequest{})
		return server, err
	})
	return reply, err
}

// export yields the tuples at a revision. After a lost connection, it continues at its cursor.
func (s *spiceDBSource) export(ctx context.Context, revision *v1.ZedToken) iter.Seq2[tuple.Tuple, error] {
	type response = v1.ExportBulkRelationshipsResponse
	return func(yield func(tuple.Tuple, error) bool) {
		var cursor *v1.Cursor
		stream := &failover.Stream[response]{IdleTimeout: s.config.Timeout}
		stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[response], error) {
			consistency := &v1.Consistency{Requirement: &v1.Consistency_AtExactSnapshot{AtExactSnapshot: revision}}
			request := &v1.ExportBulkRelationshipsRequest{Consistency: consistency, OptionalCursor: cursor}
			return v1.NewPermissionsServiceClient(conn).ExportBulkRelationships(ctx, request, largeMessages)
		}
		stream.Handle = func(reply *response) error {
			for _, r := range reply.GetRelationships() {
				t, err := tupleOfRelationship(r)
				if err != nil {
					return err
				}
				if !yield(t, nil) {
					return failover.ErrStop
				}
			}
			cursor = cmp.Or(reply.GetAfterResultCursor(), cursor)
			return nil
		}
		if _, err := stream.Run(ctx, s.newCall(failover.Policy{})); err != nil {
			yield(tuple.Tuple{}, s.explain("export from", err))
		}
	}
}

// watch implements source. It connects again after each failure that may be temporary.
func (s *spiceDBSource) watch(ctx context.Context, state *snapshot, visit func([]bulk.Update) error) error {
	position := state.position
	isDisconnected := false
	const schemaUpdates = v1.WatchKind_WATCH_KIND_INCLUDE_SCHEMA_UPDATES
	kinds := []v1.WatchKind{v1.WatchKind_WATCH_KIND_INCLUDE_RELATIONSHIP_UPDATES, v1.WatchKind_WATCH_KIND_INCLUDE_CHECKPOINTS, schemaUpdates}
	stream := &failover.Stream[v1.WatchResponse]{IdleTimeout: watchIdleTimeout}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[v1.WatchResponse], error) {
		request := &v1.WatchRequest{OptionalStartCursor: &v1.ZedToken{Token: position}, OptionalUpdateKinds: kinds}
		return v1.NewWatchServiceClient(conn).Watch(ctx, request, largeMessages)
	}
	stream.Handle = func(reply *v1.WatchResponse) error {
		if err := s.handleWatch(ctx, state, reply, visit); err != nil {
			return err
		}
		position = cmp.Or(reply.GetChangesThrough().GetToken(), position)
		isDisconnected = false
		return nil
	}
	for {
		_, err := stream.Run(ctx, s.newCall(failover.Policy{FailFast: true}))
		// SpiceDB cannot watch its schema on MySQL. The final comparison then finds a changed schema.
		if slices.Contains(kinds, schemaUpdates) && strings.Contains(failover.Status(err).Message(), "schema watch unsupported") {
			kinds = slices.DeleteFunc(kinds, func(kind v1.WatchKind) bool { return kind == schemaUpdates })
			continue
		}
		switch failover.Status(err).Code() {
		case codes.DeadlineExceeded:
			// An idle source may send nothing at all.
		case codes.Unavailable, codes.ResourceExhausted, codes.Aborted, codes.Internal, codes.Unknown, codes.Canceled:
			if !isDisconnected && ctx.Err() == nil {
				isDisconnected = true
				s.config.Reporter.Retrying(s.explain("watch", err))
			}
		default:
			if err != nil {
				return s.explain("watch", err)
			}
		}
		if !wait.Sleep(ctx, reconnectPause) {
			return ctx.Err()
		}
	}
}

var errSchemaChanged = errors.New("the schema of the source has changed")

// handleWatch visits the changes in a message of the watch. It fails if the schema of the source is
// no longer that of the snapshot.
func (s *spiceDBSource) handleWatch(ctx context.Context, state *snapshot, reply *v1.WatchResponse, visit func([]bulk.Update) error) error {
	// Many services write their unchanged schema whenever they start, so the texts must be compared.
	if reply.GetSchemaUpdated() {
		current, err := s.readSchema(ctx)
		if err != nil {
			return err
		}
		if !isSameSchema(ctx, current.GetSchemaText(), state.schema) {
			return errSchemaChanged
		}
	}
	var changes []bulk.Update
	for _, u := range reply.GetUpdates() {
		t, err := tupleOfRelationship(u.GetRelationship())
		if err != nil {
			return err
		}
		switch u.GetOperation() {
		case v1.RelationshipUpdate_OPERATION_CREATE, v1.RelationshipUpdate_OPERATION_TOUCH:
			changes = append(changes, bulk.Update{Op: client.Touch, Tuple: t})
		case v1.RelationshipUpdate_OPERATION_DELETE:
			changes = append(changes, bulk.Update{Op: client.Delete, Tuple: t})
		default:
			return fmt.Errorf("the source has changed %s with the unknown operation %v", t.Key(), u.GetOperation())
		}
	}
	if len(changes) == 0 {
		return nil
	}
	return visit(changes)
}

// apply writes the changes atomically if they fit into one write, and otherwise in a safe order. If
// there is no such order, it reports that and writes them anyway, because the source has them already.
func (s *spiceDBSource) apply(ctx context.Context, changes []bulk.Update) (token string, err error) {
	plan, err := bulk.NewPlan(ctx, s.target, bulk.Updates(changes...), bulk.Config{Tenant: s.tenant, AllowUnsafe: true})
	if err != nil {
		return "", err
	}
	if hazards := plan.Hazards(); len(hazards) > 0 {
		s.config.Reporter.Unsafe(hazards)
	}
	result, err := plan.Write(ctx)
	return result.Token, err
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
	if expiresAt := r.GetOptionalExpiresAt(); expiresAt != nil {
		expires, _ := tuple.ExpiryOf(expiresAt.AsTime())
		// An expiry before 1970 must not become 0, which means that the tuple never expires.
		t.Expires = max(expires, 1)
	}
	t.Context, err = contextText(r.GetOptionalCaveat().GetContext())
	if err := cmp.Or(err, t.Key().Validate()); err != nil {
		return t, fmt.Errorf("tuple %q of the source: %w", t.Key(), err)
	}
	return t, nil
}

// contextText returns the context of a caveat as a tuple stores it, or "" if it has no values.
func contextText(values *structpb.Struct) (string, error) {
	if len(values.GetFields()) == 0 {
		return "", nil
	}
	text, err := json.Marshal(authz.MarkRounded(values.AsMap()))
	if err != nil {
		return "", err
	}
	return tuple.CanonicalContext(text)
}

// explain converts a gRPC error of the source to plain text, so that callers neither retry nor explain
// it like an error of the cluster. verb says what was attempted.
func (s *spiceDBSource) explain(verb string, err error) error {
	st := failover.Status(err)
	if st == nil {
		return err
	}
	text := fmt.Sprintf("%s the source %s: %s: %s", verb, s.addr, st.Code(), st.Message())
	switch {
	case st.Code() == codes.Unauthenticated || st.Code() == codes.PermissionDenied:
		text += "; check --from-key-file"
	case failover.IsTemporary(err):
		text += "; check the address, and --from-tls or --from-tls-ca"
	}
	return errors.New(text)
}
