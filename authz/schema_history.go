package authz

import (
	"bytes"
	"cmp"
	"compress/flate"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A tenant's schema history is a ring buffer of records. The command that writes a schema also overwrites the
// record of the oldest version. Snapshots, backups, hashes and quotas therefore cover the history like any
// other record. The command requires that the schema has not changed since the proposer's view, so no two
// commands use the same version number.
//
// Each record holds a storedSchema as one line of JSON, followed by the schema's text. The text is
// compressed, because two copies of the largest schema would not fit into a command.

const (
	// schemaVersions is the number of schema versions that a tenant keeps, including the current one.
	schemaVersions = 20
	// schemaHistoryKey is the key prefix of the history's records. It is followed by the version number
	// modulo schemaVersions.
	schemaHistoryKey = "schema-history/"
	// bytesPerYield is how much of a schema's text is compressed or decompressed before yielding to the
	// scheduler.
	bytesPerYield = 32 << 10
)

// A SchemaVersion describes a schema that a tenant has had.
type SchemaVersion struct {
	// Number is the version number, starting at 1. Rewriting the same text and constraints does not create a
	// new version.
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"`
	// Author is the name of the caller that wrote the schema, in the same form as in the audit trail.
	Author string `json:"author"`
	// Bytes is the size of the text.
	Bytes int `json:"bytes"`
}

// A SchemaHistory lists the most recent schemas of a tenant.
type SchemaHistory struct {
	// Versions is sorted newest first. It is empty for an OpenFGA store, whose models are its history.
	Versions []SchemaVersion
	// Token is the token of the view that was read.
	Token string
	// OldestToken is the token of the oldest readable view that has a schema, or "" if there is none.
	OldestToken string
}

// History lists the tenant's most recent schemas at a view that satisfies c. It includes their authors only
// if the caller has ScopeAudit.
func (s Schemas) History(ctx context.Context, c Consistency) (*SchemaHistory, error) {
	tn := s.tenant
	v, err := tn.view(ctx, c)
	if err != nil {
		return nil, err
	}
	stored, err := storedSchemasAt(v)
	if err != nil {
		return nil, err
	}

	history := &SchemaHistory{Token: tn.log.token(v)}
	for _, version := range stored {
		if !PrivilegesOf(ctx).May(ScopeAudit) {
			version.Author = ""
		}
		history.Versions = append(history.Versions, version.SchemaVersion)
	}

	if writes := v.RecordVersions(store.SchemaRecord); len(writes) > 0 {
		oldest := max(slices.Min(writes), tn.log.Store().Horizon(), v.Incarnation())
		history.OldestToken = tn.log.tokenAt(v.Incarnation(), oldest)
	}
	return history, nil
}

// ReadVersion returns the schema with the given version number from the schema history, at a view that
// satisfies c.
func (s Schemas) ReadVersion(ctx context.Context, number uint64, c Consistency) (SchemaText, error) {
	tn := s.tenant
	if tn.log.isReplicaOrEdge() {
		return SchemaText{}, NotServedByEdge("an edge has no earlier versions of the schema")
	}

	v, err := tn.view(ctx, c)
	if err != nil {
		return SchemaText{}, err
	}
	stored, err := storedSchemasAt(v)
	if err != nil {
		return SchemaText{}, err
	}

	i := slices.IndexFunc(stored, func(version storedSchema) bool { return version.Number == number })
	if i < 0 {
		return SchemaText{}, unknownSchemaVersion(v.Tenant(), number, stored)
	}

	var text bytes.Buffer
	if err := s.copyYielding(ctx, &text, flate.NewReader(bytes.NewReader(stored[i].compressed))); err != nil {
		return SchemaText{}, err
	}
	return SchemaText{Source: text.String(), Constraints: stored[i].Constraints, Token: tn.log.token(v)}, nil
}

func unknownSchemaVersion(tenant string, number uint64, stored []storedSchema) *Error {
	fix := "its schema history is empty"
	if len(stored) > 0 {
		fix = fmt.Sprintf("use a version from %d to %d", stored[len(stored)-1].Number, stored[0].Number)
	}
	return &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceType("schema_version"),
		Field:   "version",
		Value:   fmt.Sprint(number),
		Message: fmt.Sprintf("tenant %q has no schema with the version %d", tenant, number),
		Fix:     fix,
	}
}

// A storedSchema is the content of one record of the schema history.
type storedSchema struct {
	SchemaVersion
	Constraints Constraints `json:"constraints,omitzero"`
	// compressed is the text in the DEFLATE format. It is shared with the store.
	compressed []byte
}

// storedSchemasAt returns the schema history at v, newest first.
func storedSchemasAt(v store.View) ([]storedSchema, error) {
	var all []storedSchema
	for slot := range uint64(schemaVersions) {
		value, _, exists := v.Record(schemaVersionKey(slot))
		if !exists {
			continue
		}
		header, compressed, _ := bytes.Cut(value, []byte("\n"))
		version := storedSchema{compressed: compressed}
		if err := json.Unmarshal(header, &version); err != nil {
			return nil, internal(fmt.Errorf("read the record %s: %w", schemaVersionKey(slot), err))
		}
		all = append(all, version)
	}
	slices.SortFunc(all, func(a, b storedSchema) int { return cmp.Compare(b.Number, a.Number) })
	return all, nil
}

func schemaVersionKey(number uint64) string {
	return schemaHistoryKey + strconv.FormatUint(number%schemaVersions, 10)
}

// records returns the record updates for a schema write. They store the new schema and its constraints, and
// add a version to the schema history. The caller must make the command fail if the schema has changed since
// v.
func (s Schemas) records(ctx context.Context, v store.View, by Caller, source string, constraints constraintChange) ([]store.RecordUpdate, error) {
	records := append([]store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(source)}}, constraints.records()...)
	current, _, hasSchema := v.Record(store.SchemaRecord)
	if isOpenFGAStore(v) || (hasSchema && string(current) == source && constraints.isEmpty()) {
		// Do not add a version. An OpenFGA store needs none, because its models serve as its history. An
		// unchanged schema gets none, so that redeploying it does not push older versions out.
		return records, nil
	}

	stored, err := storedSchemasAt(v)
	if err != nil {
		return nil, err
	}
	number := uint64(1)
	if len(stored) > 0 {
		number = stored[0].Number + 1
	}

	version, err := s.versionRecord(ctx, number, by, source, constraints.next)
	if err != nil {
		return nil, err
	}
	return append(records, version), nil
}

// schemaCompressors pools compressors, because each one allocates about a megabyte, far more than the size of
// a typical schema.
var schemaCompressors = sync.Pool{New: func() any {
	compressor, _ := flate.NewWriter(nil, flate.BestSpeed) // fails only for an unknown level
	return compressor
}}

// versionRecord returns the update that enters source and its constraints into the schema history.
func (s Schemas) versionRecord(ctx context.Context, number uint64, by Caller, source string, constraints Constraints) (store.RecordUpdate, error) {
	var value bytes.Buffer
	now := time.Unix(0, s.tenant.service.now()).UTC().Truncate(time.Second)
	version := storedSchema{SchemaVersion: SchemaVersion{Number: number, Time: now, Author: by.Name, Bytes: len(source)}, Constraints: constraints}
	if err := json.NewEncoder(&value).Encode(version); err != nil {
		return store.RecordUpdate{}, internal(err)
	}
	compressor := schemaCompressors.Get().(*flate.Writer)
	defer schemaCompressors.Put(compressor)
	compressor.Reset(&value)
	if err := s.copyYielding(ctx, compressor, bytes.NewBufferString(source)); err != nil {
		return store.RecordUpdate{}, err
	}
	if err := compressor.Close(); err != nil {
		return store.RecordUpdate{}, internal(err)
	}
	return store.RecordUpdate{Key: schemaVersionKey(number), Value: value.Bytes()}, nil
}

// copyYielding copies from r to w, and yields to the scheduler periodically. Neither r nor w may block.
func (s Schemas) copyYielding(ctx context.Context, w io.Writer, r io.Reader) error {
	t := &task{scheduler: s.tenant.service.scheduler}
	defer t.release()
	for {
		n, err := io.Copy(w, io.LimitReader(r, bytesPerYield))
		if err != nil {
			return internal(fmt.Errorf("copy the text of a schema: %w", err))
		}
		if n < bytesPerYield {
			return nil
		}
		if err := t.yield(ctx); err != nil {
			return err
		}
	}
}
