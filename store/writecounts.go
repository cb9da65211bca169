package store

// WriteCounts says what a write did to tuples.
type WriteCounts struct {
	Created   int // did not exist, or had expired
	Changed   int // got another caveat, context or expiry
	Deleted   int // including those that OpReplace deleted
	Unchanged int // were written as they were, or were to be deleted and did not exist
}

// Add adds m to n.
func (n *WriteCounts) Add(m WriteCounts) {
	n.Created += m.Created
	n.Changed += m.Changed
	n.Deleted += m.Deleted
	n.Unchanged += m.Unchanged
}
