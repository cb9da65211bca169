package querycmd

import (
	"fmt"
	"io"
)

// A listCount has the number of results in a list, and how many of them are not simply allowed.
type listCount struct {
	Results     int64 `json:"count"`
	Conditional int64 `json:"conditional,omitempty"`
	Excepted    int64 `json:"excepted,omitempty"`
	Undecided   int64 `json:"undecided,omitempty"`
}

// A countResponse is a message of a list of objects or subjects. Its counts cover all results that its
// stream has produced so far.
type countResponse interface {
	GetCount() int64
	GetConditionalCount() int64
	GetUndecidedCount() int64
}

// plus returns the sum of c and the counts in a message.
func (c listCount) plus(part countResponse) listCount {
	c.Results += part.GetCount()
	c.Conditional += part.GetConditionalCount()
	c.Undecided += part.GetUndecidedCount()
	if subjects, ok := part.(interface{ GetExceptedCount() int64 }); ok {
		c.Excepted += subjects.GetExceptedCount()
	}
	return c
}

// explain prints how many of the results are conditional, exceptions or undecided.
func (c listCount) explain(w io.Writer) {
	for _, part := range []struct {
		n     int64
		label string
	}{
		{c.Conditional, "conditional on missing context"},
		{c.Excepted, "exceptions from the wildcard"},
		{c.Undecided, "undecided"},
	} {
		if part.n > 0 {
			fmt.Fprintf(w, "pemba: of these, %s: %d\n", part.label, part.n)
		}
	}
}
