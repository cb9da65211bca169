package migrate

import (
	"cmp"
	"context"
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

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

// SpiceDB holds the connection settings for the gRPC API of a SpiceDB server.
type SpiceDB struct {
	// Addr is the address of the server, as HOST:PORT.
	Addr string

	// DialOptions must include the transport credentials, and the key if the server needs one.
	DialOptions []grpc.DialOption
}

// FromSpiceDB migrates the schema and the tuples of a SpiceDB server to a tenant. The tenant must be new or
// empty, unless an earlier call copied it from the same address. Any remaining differences between the source
// and the copy are reported in the Result, not as an error.
func FromSpiceDB(ctx context.Context, c *client.Client, server SpiceDB, tenant string, config Config) (Result, error) {
	options := append([]grpc.DialOption{grpc.WithChainUnaryInterceptor(invokeWithoutMetadata), grpc.WithChainStreamInterceptor(openWithoutMetadata)},
		server.DialOptions...)
	pool, err := failover.Open(failover.Config{Addrs: []string{server.Addr}, DialOptions: options})
	if err != nil {
		return Result{}, err
	}
	defer pool.Close()
	g := newMigration(c, config)
	sources := map[string]source{tenant: &spiceDBSource{addr: server.Addr, pool: pool, config: config, counters: &g.counters}}
	g.server.id = sourceID(spiceDBPrefix, server.Addr)
	g.server.list = func(context.Context, []string) (map[string]source, error) { return sources, nil }
	results, err := g.run(ctx)
	if err != nil {
		return Result{}, err
	}
	return results[0], results[0].Err
}

// invokeWithoutMetadata is a gRPC interceptor that removes the outgoing metadata from calls to the source.
// That metadata, such as the reason given for the migration, is meant only for pemba.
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
	addr     string
	pool     *failover.Pool
	config   Config
	counters *counters

	// marked holds the schema and the revision at the time of the last call to mark.
	marked *v1.ReadSchemaResponse
}

// watchIdleTimeout is how long a watch waits for a message before it connects again.
const watchIdleTimeout = 30 * time.Second

// largeMessages allows messages of up to 1 GiB, because one message may hold a whole transaction.
var largeMessages = grpc.MaxCallRecvMsgSize(1 << 30)

// newCall returns a call that times out if it makes no progress for Config.Timeout.
func (s *spiceDBSource) newCall(policy failover.Policy) *failover.Call {
	policy.Timeout = s.config.Timeout
	policy.SplitTimeout = true
	call := s.pool.NewCall(0, policy)
	return &call
}

func (s *spiceDBSource) mark(ctx context.Context) (err error) {
	s.marked, err = s.readSchema(ctx)
	if err != nil {
		return s.explain("read the schema of", err)
	}
	if s.marked.GetReadAt().GetToken() == "" {
		return fmt.Errorf("%s does not say at which revision it has read the schema; upgrade it", s.addr)
	}
	return nil
}

func (s *spiceDBSource) snapshot(ctx context.Context) (*snapshot, error) {
	state, err := spool(ctx, s.export(ctx, s.marked.GetReadAt()))
	if err != nil {
		return nil, err
	}
	state.schema = s.marked.GetSchemaText()
	// Add the time for hasChanged, which exports the tuples a second time.
	state.readTime += max(state.readTime, quietPeriod)
	return state, nil
}

var errTuplesChanged = errors.New("the tuples of the source have changed")

// hasChanged implements source. It exports the tuples a second time and compares them with the copy.
// Comparing revisions would not work, because SpiceDB's revisions are opaque and advance without writes. A
// watch alone would not work either, because a silent watch may just be slow.
//
// If the server supports watches, hasChanged also runs one, to find changes that were reverted or that were
// made during the second export.
func (s *spiceDBSource) hasChanged(ctx context.Context, copied iter.Seq2[tuple.Tuple, error]) (bool, error) {
	current, err := s.readSchema(ctx)
	switch {
	case err != nil:
		return false, s.explain("read the schema of", err)
	case !isSameSchema(ctx, current.GetSchemaText(), s.marked.GetSchemaText()):
		return true, nil
	case current.GetReadAt().GetToken() == s.marked.GetReadAt().GetToken():
		return false, nil
	}

	watchCtx, stopWatch := context.WithCancel(ctx)
	watched := make(chan error)
	start := time.Now()
	deleted := map[tuple.Key]bool{}
	go func() {
		watched <- s.watch(watchCtx, func(c change) error {
			for _, u := range c.updates {
				if u.Op != bulk.OpDelete {
					return errTuplesChanged
				}
				deleted[u.Tuple.Key()] = true
			}
			return nil
		})
	}()

	differences, err := diff(s.export(ctx, current.GetReadAt()), copied)
	wait.Sleep(ctx, quietPeriod-time.Since(start))
	stopWatch()
	watchErr := <-watched

	hasChanged := errors.Is(watchErr, errTuplesChanged) || errors.Is(watchErr, errSchemaChanged) ||
		slices.ContainsFunc(differences, func(d Difference) bool { return isUnexpired(d.Old) || isUnexpired(d.New) })
	if err != nil || hasChanged || len(deleted) == 0 {
		return hasChanged, err
	}

	// A deletion event need not be a real change, because SpiceDB also sends one when it cleans up an expired
	// tuple. Count a deletion only if the tuple is unexpired in the copy.
	for t, err := range copied {
		if err != nil || deleted[t.Key()] {
			return true, err
		}
	}
	return false, nil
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

// export yields the tuples at a revision. After a lost connection, it resumes from the last cursor.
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
			s.counters.tuplesRead.Add(int64(len(reply.GetRelationships())))
			for _, r := range reply.GetRelationships() {
				if !yield(tupleOfRelationship(r)) {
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
func (s *spiceDBSource) watch(ctx context.Context, visit func(change) error) error {
	position := s.marked.GetReadAt().GetToken()
	isDisconnected := false
	const schemaUpdates = v1.WatchKind_WATCH_KIND_INCLUDE_SCHEMA_UPDATES
	kinds := []v1.WatchKind{v1.WatchKind_WATCH_KIND_INCLUDE_RELATIONSHIP_UPDATES, v1.WatchKind_WATCH_KIND_INCLUDE_CHECKPOINTS, schemaUpdates}

	stream := &failover.Stream[v1.WatchResponse]{IdleTimeout: watchIdleTimeout}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[v1.WatchResponse], error) {
		request := &v1.WatchRequest{OptionalStartCursor: &v1.ZedToken{Token: position}, OptionalUpdateKinds: kinds}
		return v1.NewWatchServiceClient(conn).Watch(ctx, request, largeMessages)
	}
	stream.Handle = func(reply *v1.WatchResponse) error {
		if err := s.handleWatch(ctx, reply, visit); err != nil {
			return err
		}
		position = cmp.Or(reply.GetChangesThrough().GetToken(), position)
		isDisconnected = false
		return nil
	}

	for {
		_, err := stream.Run(ctx, s.newCall(failover.Policy{FailFast: true}))
		// SpiceDB on MySQL cannot watch schema changes, so watch only tuples. The final comparison still
		// detects a changed schema.
		if slices.Contains(kinds, schemaUpdates) && strings.Contains(failover.Status(err).Message(), "schema watch unsupported") {
			kinds = slices.DeleteFunc(kinds, func(kind v1.WatchKind) bool { return kind == schemaUpdates })
			continue
		}

		switch failover.Status(err).Code() {
		case codes.DeadlineExceeded:
			// A timeout is normal, because an idle source may send nothing. Just reconnect.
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

		if !wait.Sleep(ctx, reconnectDelay) {
			return ctx.Err()
		}
	}
}

var errSchemaChanged = errors.New("the schema of the source has changed")

// handleWatch passes the changes in one watch response to visit. It returns errSchemaChanged if the source's
// schema now differs from the snapshot's schema.
func (s *spiceDBSource) handleWatch(ctx context.Context, reply *v1.WatchResponse, visit func(change) error) error {
	// A schema event need not be a real change, because many services rewrite the same schema at every
	// startup. Compare the schemas to find out.
	if reply.GetSchemaUpdated() {
		current, err := s.readSchema(ctx)
		if err != nil {
			return err
		}
		if !isSameSchema(ctx, current.GetSchemaText(), s.marked.GetSchemaText()) {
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
			changes = append(changes, bulk.Update{Op: bulk.OpTouch, Tuple: t})
		case v1.RelationshipUpdate_OPERATION_DELETE:
			changes = append(changes, bulk.Update{Op: bulk.OpDelete, Tuple: t})
		default:
			return fmt.Errorf("the source has changed %s with the unknown operation %v", t.Key(), u.GetOperation())
		}
	}

	if len(changes) == 0 {
		return nil
	}
	s.counters.changesRead.Add(int64(len(changes)))
	return visit(change{updates: changes})
}

func tupleOfRelationship(r *v1.Relationship) (t tuple.Tuple, err error) {
	subject := r.GetSubject()
	t = tuple.Tuple{
		Object:   tuple.Object{Type: r.GetResource().GetObjectType(), ID: r.GetResource().GetObjectId()},
		Relation: r.GetRelation(),
		Subject:  tuple.Subject{Type: subject.GetObject().GetObjectType(), ID: subject.GetObject().GetObjectId(), Relation: subject.GetOptionalRelation()},
		Caveat:   r.GetOptionalCaveat().GetCaveatName(),
	}
	if t.Subject.Relation == tuple.NonUserset {
		t.Subject.Relation = ""
	}
	if expiresAt := r.GetOptionalExpiresAt(); expiresAt != nil {
		// Clamp expiry times before 1970, so that such a tuple is copied as expired instead of being
		// rejected.
		t.ExpireTime = unixnano.Expiry(unixnano.Clamp(expiresAt.AsTime()))
	}
	t.Context, err = contextText(r.GetOptionalCaveat().GetContext())
	if err := cmp.Or(err, t.Validate()); err != nil {
		return t, unstorableError{fmt.Errorf("%s: pemba cannot store this tuple: %w", t.Key(), err)}
	}
	return t, nil
}

// contextText converts a caveat context to the text form used in tuples. It returns "" for an empty context.
func contextText(values *structpb.Struct) (string, error) {
	return tuple.EncodeContext(values.AsMap())
}

// explain converts a gRPC error from the source to a plain error with a hint. It drops the gRPC status, so
// that callers do not mistake the error for one from pemba and retry it. The verb argument describes the
// failed action, such as "export from".
func (s *spiceDBSource) explain(verb string, err error) error {
	st := failover.Status(err)
	if st == nil {
		return err
	}
	text := fmt.Sprintf("%s the source %s: %s: %s", verb, s.addr, st.Code(), st.Message())
	switch {
	case st.Code() == codes.Unauthenticated || st.Code() == codes.PermissionDenied:
		text += "; check --source-key-file, and for a gateway --source-header"
	case failover.IsTemporary(err):
		text += "; check the address, --source-tls, --source-tls-ca and --source-tls-client-cert"
	}
	return errors.New(text)
}
