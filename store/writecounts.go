package store

import (
	"strconv"
	"strings"
)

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

func (n *WriteCounts) fields() [4]*int {
	return [4]*int{&n.Created, &n.Changed, &n.Deleted, &n.Unchanged}
}

// detail encodes n as Outcome.Detail. That field is kept in snapshots and forwarded between
// members, so a repeated or forwarded request gets its counts, too.
func (n WriteCounts) detail() string {
	if n == (WriteCounts{}) {
		return ""
	}
	b := make([]byte, 0, 32)
	for _, f := range n.fields() {
		b = append(strconv.AppendInt(b, int64(*f), 10), ' ')
	}
	return string(b[:len(b)-1])
}

// Counts returns what a successful write did. All are 0 if it had no updates.
func (o Outcome) Counts() WriteCounts {
	var n WriteCounts
	if o.Code != OK {
		return n
	}
	rest := o.Detail
	for _, f := range n.fields() {
		var number string
		number, rest, _ = strings.Cut(rest, " ")
		*f, _ = strconv.Atoi(number) // 0 if it is empty
	}
	return n
}
