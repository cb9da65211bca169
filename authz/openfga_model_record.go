package authz

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/pemba-authz/pemba/store"
)

// These are the keys of the records that hold an OpenFGA store's models. Only modelsKey and the assertions
// are ever overwritten.
const (
	// modelsKey is the key of the record that holds the ID of the newest model.
	modelsKey = store.NewestModelRecord
	// modelKey is the key prefix of a model's record, and is followed by the model's ID. The value
	// concatenates the digest of Model.Schema, the digest of Model.Original, and the ID of the previous
	// model.
	modelKey = store.ModelRecordPrefix
	// contentKey is the key prefix of content-addressed records, and is followed by a SHA-256 digest in hex.
	// The value is the Model.Schema or Model.Original with that digest, so equal models are stored only once.
	contentKey = store.ModelContentPrefix
	// assertionsKey is the key prefix of a model's assertions, and is followed by the model's ID.
	assertionsKey = "openfga/assertions/"
)

// digestLen is the length of a SHA-256 digest in hex.
const digestLen = 2 * sha256.Size

// A Model is one immutable version of an OpenFGA store's schema.
type Model struct {
	// ID is a ULID. Later models have greater IDs.
	ID string
	// Original is the model as its author sent it, without the ID. Callers must not change it.
	Original []byte
	// Schema is the model translated to the schema language.
	Schema string
	// Constraints, if set, replace the tenant's constraints when the model is added. They are not stored with
	// the model, so this field is nil in a model that was read.
	Constraints *Constraints
}

// A modelChange collects the record updates of one command that changes models or assertions.
type modelChange struct {
	view store.View
	// newest is the ID of the newest model after the change. It is stored in the modelsKey record. Every
	// change both writes that record and requires it to be unchanged, which serializes concurrent changes.
	newest  string
	records []store.RecordUpdate
	// updates are tuples that are written together with the records.
	updates []Update
	// compiledSize is the size of the added model's compiled schema in bytes, or 0 if no model is added.
	compiledSize int64
	// preconditions holds additional preconditions for the command.
	preconditions []store.Precondition
}

// set writes a record, or deletes it if value is nil. It does nothing if the record already has that
// value.
func (c *modelChange) set(key string, value []byte) {
	old, _, exists := c.view.Record(key)
	shouldExist := value != nil
	if exists == shouldExist && string(old) == string(value) {
		return
	}
	c.records = append(c.records, store.RecordUpdate{Key: key, Value: value, Delete: value == nil})
}

// addModel makes m the newest model. The caller must have verified that m satisfies the constraints.
func (c *modelChange) addModel(m Model, compiledSize int64, constraints constraintChange) {
	c.compiledSize = compiledSize
	text := []byte(m.Schema)
	textDigest, originalDigest := contentDigest(text), contentDigest(m.Original)
	c.set(contentKey+textDigest, text)
	if originalDigest != textDigest {
		c.set(contentKey+originalDigest, m.Original)
	}
	c.set(modelKey+m.ID, []byte(textDigest+originalDigest+c.newest))
	if constraints.isEmpty() {
		c.set(store.SchemaRecord, text)
	} else {
		c.records = append(c.records, store.RecordUpdate{Key: store.SchemaRecord, Value: text})
		c.records = append(c.records, constraints.records()...)
	}
	c.newest = m.ID
}

// setAssertions replaces the assertions of a model.
func (c *modelChange) setAssertions(model string, data []byte) {
	if len(data) == 0 {
		data = nil
	}
	c.set(assertionsKey+model, data)
}

// command returns the command that makes the change. The command fails if the models or the constraints have changed
// since c.view.
func (c *modelChange) command(by Caller) store.Command {
	return store.Command{
		Kind:        store.KindWrite,
		Tenant:      c.view.Tenant(),
		Incarnation: c.view.Incarnation(),
		Actor:       by.Name,
		Address:     by.Address,
		Reason:      by.Reason,
		Updates:     c.updates,
		Records:     append(c.records, store.RecordUpdate{Key: modelsKey, Value: []byte(c.newest)}),
		Preconditions: append([]store.Precondition{
			{Kind: store.PreRecordUnchanged, Record: modelsKey, Since: c.view.Revision()},
			{Kind: store.PreRecordUnchanged, Record: store.SchemaRecord, Since: c.view.Revision()},
		}, c.preconditions...),
	}
}

// firstPart splits off part of a change that is too large for one command. Its argument is the command for
// the entire change. If that command is too large, firstPart returns a change that writes just one of c's
// content records.
//
// No model refers to that record yet, so the model still appears atomically. If the rest is never written,
// the record stays unused until the same model is written again.
func (c *modelChange) firstPart(whole *store.Command) (part *modelChange, ok bool) {
	// The margin is for the fields that are set when the command is proposed.
	const capacity = store.MaxCommandBytes - 8<<10
	i := slices.IndexFunc(c.records, func(r store.RecordUpdate) bool { return strings.HasPrefix(r.Key, contentKey) })
	if i < 0 || len(whole.Append(nil)) <= capacity {
		return nil, false
	}
	return &modelChange{view: c.view, newest: NewestModelAt(c.view), records: []store.RecordUpdate{c.records[i]}}, true
}

func contentDigest(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// modelText returns the record that holds the text of a model, or nil if there is no such model.
func modelText(v store.View, id string) []byte {
	value, _, ok := v.Record(modelKey + id)
	if !ok {
		return nil
	}
	text, _, _ := v.Record(contentKey + string(value[:digestLen]))
	return text
}

// modelAt returns a model and the ID of the previous model, which is empty for the first one.
func modelAt(v store.View, id string) (m Model, previous string, ok bool) {
	value, _, ok := v.Record(modelKey + id)
	if !ok {
		return m, "", false
	}
	original, _, _ := v.Record(contentKey + string(value[digestLen:2*digestLen]))
	m = Model{ID: id, Original: original, Schema: string(modelText(v, id))}
	return m, string(value[2*digestLen:]), true
}

// olderModelTexts yields the distinct schema texts of an OpenFGA store's older models, newest first. It skips
// the newest model's text.
func olderModelTexts(v store.View) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		seen := map[string]bool{}
		for id := NewestModelAt(v); id != ""; {
			value, _, _ := v.Record(modelKey + id)
			digest := string(value[:digestLen])
			if len(seen) > 0 && !seen[digest] && !yield(modelText(v, id)) {
				return
			}
			seen[digest] = true
			id = string(value[2*digestLen:])
		}
	}
}

// NewestModelAt returns the ID of the newest OpenFGA model in v, or "" if there is none.
func NewestModelAt(v store.View) string {
	id, _, _ := v.Record(modelsKey)
	return string(id)
}

// ModelsAt yields the OpenFGA models in v, oldest first, each with its assertions.
func ModelsAt(v store.View) iter.Seq2[Model, []byte] {
	return func(yield func(Model, []byte) bool) {
		for key := range v.Records(modelKey) {
			m, _, _ := modelAt(v, key[len(modelKey):])
			assertions, _, _ := v.Record(assertionsKey + m.ID)
			if !yield(m, assertions) {
				return
			}
		}
	}
}

// nextModelID returns a new ULID with the timestamp ms, in Unix milliseconds. The result always sorts after
// the newest model's ID, even if the clock is behind.
func nextModelID(ms uint64, newest string) (string, error) {
	id, err := ulid.New(ms, ulid.DefaultEntropy())
	if err == nil && id.String() <= newest {
		id, err = ulid.New(ulid.MustParse(newest).Time()+1, ulid.DefaultEntropy())
	}
	if err != nil {
		return "", internal(fmt.Errorf("make an ID after %s: %w", newest, err))
	}
	return id.String(), nil
}
