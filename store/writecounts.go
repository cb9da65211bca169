package store

// WriteCounts counts the tuples of a write by what happened to them.
type WriteCounts struct {
	// Created counts the written tuples that did not exist or had expired.
	Created int
	// Changed counts the tuples whose caveat, context or expiry changed.
	Changed int
	// Deleted counts the deleted tuples, including those that OpReplace deleted.
	Deleted int
	// Unchanged counts the tuples that were already stored as written, and the deletions of tuples
	// that did not exist.
	Unchanged int
}

// Add adds m to n.
func (n *WriteCounts) Add(m WriteCounts) {
	n.Created += m.Created
	n.Changed += m.Changed
	n.Deleted += m.Deleted
	n.Unchanged += m.Unchanged
}
