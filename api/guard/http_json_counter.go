package guard

// A jsonCounter limits the number of values in JSON text before the text is decoded. It counts
// objects, arrays and commas, but not the same characters inside strings. Arrays and commas count
// because each value in a google.protobuf.Struct becomes a message.
//
// The counter does not validate the text. Its counts are exact up to the first syntax error, and
// a decoder stops there.
type jsonCounter struct {
	// limit is the maximum count for objects and, separately, for arrays. Twice as many commas are allowed.
	limit int

	objects, arrays, commas int

	inString bool
	// isEscaped is true after a backslash in a string. The next byte cannot end the string.
	isEscaped bool
}

// Write scans the next chunk of JSON text. Chunks may be split at any byte. Write returns an *authz.Error if
// the text so far exceeds the limit.
func (c *jsonCounter) Write(text []byte) (int, error) {
	for _, b := range text {
		switch {
		case c.isEscaped:
			c.isEscaped = false
		case b == '"':
			c.inString = !c.inString
		case c.inString:
			c.isEscaped = b == '\\'
		case b == '{':
			c.objects++
		case b == '[':
			c.arrays++
		case b == ',':
			c.commas++
		}
	}
	switch {
	case c.objects > c.limit:
		return len(text), tooMany("objects", c.limit)
	case c.arrays > c.limit:
		return len(text), tooMany("arrays", c.limit)
	case c.commas/2 > c.limit:
		// Commas separate values, so the number of commas approximates the number of values.
		return len(text), tooMany("values", 2*c.limit)
	}
	return len(text), nil
}

// beginMessage prepares the counter for the next JSON message. It keeps the counts, but discards any
// unterminated string from the previous message.
func (c *jsonCounter) beginMessage() {
	c.inString = false
	c.isEscaped = false
}
