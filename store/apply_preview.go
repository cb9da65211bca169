package store

import "bytes"

// A Preview is the result of a dry run. It describes what a write would do if it were the next command.
type Preview struct {
	// Outcome is what Apply would return at the newest revision. Outcome.Counts is filled in only for a retry
	// of a request that was already applied.
	Outcome Outcome

	// The other fields describe the write as if it succeeded.

	// DeletedBytes is the size of the stored tuples and records that the write deletes.
	DeletedBytes int
	// WritesTuples is true if the write creates or changes a tuple, or contains an OpReplace.
	WritesTuples bool
	// WritesRecords is true if the write gives a new value to a record other than the MetadataRecord.
	WritesRecords bool
	// EndsMigration is true if the write deletes the MigrationRecord, even if it changes nothing else.
	EndsMigration bool
	// Bytes is the encoded size of the parts of the command that the client controls.
	Bytes int
}

// Preview performs a dry run of the write command. It blocks while another write is in progress.
//
// A dry run cannot use the tenant's budget for long scans. A precondition that would need that budget fails
// with CodeHorizon.
func (s *Store) Preview(command *Command) Preview {
	if command.Kind != KindWrite || command.checkBounds() != nil {
		return Preview{Outcome: Outcome{Code: CodeInvalid}}
	}

	p := Preview{Bytes: len(command.appendBody(nil)) + len(command.Reason)}
	var q *request
	if command.RequestID != "" {
		q = command.request()
	}

	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	next := *s.state.Load()
	if command.Time != 0 {
		next.time = max(command.Time, next.watermark.Time)
	}
	a := applier{store: s, state: &next, rev: next.revision}
	ts, fail := a.tenant(command)
	if fail != nil {
		return Preview{Outcome: *fail}
	}

	g := ts.gen.Load()
	// Checking a command modifies these two values. They are replicated state, so restore them afterward.
	credit := g.scanCredit
	floor := ts.requests.floor
	defer func() {
		g.scanCredit = credit
		ts.requests.floor = floor
	}()
	g.scanCredit = 0

	if q != nil {
		ts.requests.limitFloor(next.time)
		if out, done := s.requests.check(ts, q, next.time); done {
			return Preview{Outcome: out}
		}
	}

	_, _, p.Outcome = a.check(g, command)
	p.EndsMigration = a.endsMigration(g, command)
	p.compareTuples(g, command.Updates)
	p.compareRecords(g, command.Records, next.revision)
	return p
}

func (p *Preview) compareTuples(g *generation, updates []Update) {
	for i := range updates {
		u := &updates[i]
		ver := g.storedVersion(u.Tuple)
		if ver == nil {
			p.WritesTuples = p.WritesTuples || u.Op != OpDelete
			continue
		}
		stored := View{g: g}.Tuple(g.value(ver))
		if u.Op == OpDelete {
			p.DeletedBytes += stored.Size()
		} else if u.Op == OpReplace || stored != u.Tuple {
			p.WritesTuples = true
		}
	}
}

func (p *Preview) compareRecords(g *generation, records []RecordUpdate, rev uint64) {
	for _, u := range records {
		switch stored := g.records.at(u.Key, rev); {
		case u.Delete && stored != nil:
			p.DeletedBytes += len(u.Key) + len(stored.value)
		case !u.Delete && u.Key != MetadataRecord:
			p.WritesRecords = p.WritesRecords || stored == nil || !bytes.Equal(stored.value, u.Value)
		}
	}
}
