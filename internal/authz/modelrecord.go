package authz

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"iter"

	"github.com/oklog/ulid/v2"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// Keys of the records that hold the models of a store. Only modelsKey and assertions ever change.
const (
	modelsKey     = "openfga/models"      // see modelIndex
	modelKey      = "openfga/model/"      // + ID: the digests of its text and its original, and the ID of the model before it
	contentKey    = "openfga/content/"    // + SHA-256 digest, in hex: a text or an original, which models share
	assertionsKey = "openfga/assertions/" // + ID of a model
)

const (
	digestLen = 2 * sha256.Size
	// recordOverhead is what a record counts against maxModelsBytes, beside its value.
	recordOverhead = 200
)

const defaultModelsBytes = 128 << 20

// maxModelsBytes is the maximum size of all models and assertions of a store.
// It is a variable so that tests can lower it.
var maxModelsBytes int64 = defaultModelsBytes

// A Model is one version of a store's schema. It never changes.
type Model struct {
	ID       string // a ULID; those of later models are greater
	Original []byte // as its author sent it, without the ID; shared, so do not change it
	Schema   string // the same in the schema language
}

// modelIndex is the value of the record modelsKey. Every change of models or assertions
// writes it, on the condition that no other change came first.
type modelIndex struct {
	newest string // ID, "" = there is no model
	bytes  int64  // of all models and assertions
}

func modelIndexAt(v store.View) modelIndex {
	value, _, ok := v.Record(modelsKey)
	if !ok {
		return modelIndex{}
	}
	return modelIndex{string(value[8:]), int64(binary.BigEndian.Uint64(value))}
}

// modelChange collects the records of one command.
type modelChange struct {
	view    store.View
	index   modelIndex // with the change
	records []store.RecordUpdate
}

// set writes a record, or deletes it if value is nil, unless it has that value already.
func (c *modelChange) set(key string, value []byte, isCounted bool) {
	old, _, exists := c.view.Record(key)
	if exists == (value != nil) && string(old) == string(value) {
		return
	}
	c.records = append(c.records, store.RecordUpdate{Key: key, Value: value, Delete: value == nil})
	if isCounted && exists {
		c.index.bytes -= int64(recordOverhead + len(old))
	}
	if isCounted && value != nil {
		c.index.bytes += int64(recordOverhead + len(value))
	}
}

// addModel makes m the newest model.
func (c *modelChange) addModel(m Model) {
	text := []byte(m.Schema)
	textDigest, originalDigest := contentDigest(text), contentDigest(m.Original)
	c.set(contentKey+textDigest, text, true)
	if originalDigest != textDigest {
		c.set(contentKey+originalDigest, m.Original, true)
	}
	c.set(modelKey+m.ID, []byte(textDigest+originalDigest+c.index.newest), true)
	c.set(store.SchemaRecord, text, false)
	c.index.newest = m.ID
}

// setAssertions replaces the assertions of a model.
func (c *modelChange) setAssertions(model string, data []byte) {
	if len(data) == 0 {
		data = nil
	}
	c.set(assertionsKey+model, data, true)
}

// command returns the command that makes the change, if the models have not changed since its view.
func (c *modelChange) command(by Caller) (store.Command, error) {
	if c.index.bytes > maxModelsBytes {
		return store.Command{}, &Error{Reason: apierr.ModelsFull,
			Message: fmt.Sprintf("the models and assertions of this store would exceed %d MiB", maxModelsBytes>>20),
			Fix:     "models are never deleted; move the tuples and the models in use to a new store"}
	}
	index := append(binary.BigEndian.AppendUint64(nil, uint64(c.index.bytes)), c.index.newest...)
	return store.Command{
		Kind: store.KindWrite, Tenant: c.view.Tenant(), Incarnation: c.view.Incarnation(), Actor: by.Name, Address: by.Address,
		Records:       append(c.records, store.RecordUpdate{Key: modelsKey, Value: index}),
		Preconditions: []store.Precondition{{Kind: store.PreRecordUnchanged, Record: modelsKey, Since: c.view.Revision()}},
	}, nil
}

func contentDigest(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// modelText returns the record with the text of a model, nil if there is no such model.
func modelText(v store.View, id string) []byte {
	value, _, ok := v.Record(modelKey + id)
	if !ok {
		return nil
	}
	text, _, _ := v.Record(contentKey + string(value[:digestLen]))
	return text
}

// modelAt returns a model and the ID of the one before it, "" = none.
func modelAt(v store.View, id string) (m Model, previous string, ok bool) {
	value, _, ok := v.Record(modelKey + id)
	if !ok {
		return m, "", false
	}
	original, _, _ := v.Record(contentKey + string(value[digestLen:2*digestLen]))
	return Model{id, original, string(modelText(v, id))}, string(value[2*digestLen:]), true
}

// ModelsAt yields the models of the store that v shows, oldest first, each with its assertions.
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

// nextModelID returns a new ID for the time ms. It is greater than newest, also if the clock is behind.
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
