package store

import "iter"

// A storedParam is a parameter of a caveat. The name shares memory with the generation's arena.
type storedParam struct {
	caveat Sym
	name   string
}

// paramBytes estimates the memory of an entry in generation.params.
const paramBytes = 64

// noteParams records that the parameters in a caveat's context were last written at rev. Revisions must not
// decrease between calls. As a special case, a rev of 0 stands for a write at or below the horizon, and is
// ignored.
func (g *generation) noteParams(ref CaveatRef, rev uint64) {
	if ref == 0 || rev == 0 {
		return
	}
	caveat, context := g.caveat(ref)
	for name := range topLevelKeys(context) {
		if g.params == nil {
			g.params = map[storedParam]uint64{}
		}
		g.steps++
		g.params[storedParam{caveat, name}] = rev
	}
}

// lastParamWrite returns the last revision that stored a value for any of the given caveat parameters. It
// may return 0 if that revision is at or below the horizon.
func (g *generation) lastParamWrite(params []Param) (last uint64) {
	for _, p := range params {
		g.steps++
		last = max(last, g.params[storedParam{g.syms.Lookup(p.Caveat), p.Name}])
	}
	return last
}

// topLevelKeys yields the top-level keys of a compact JSON object, without decoding escape sequences. It
// accepts any input. It avoids encoding/json, whose behavior might differ between the Go versions of
// different nodes.
func topLevelKeys(object string) iter.Seq[string] {
	return func(yield func(string) bool) {
		depth := 0
		for i := 0; i < len(object); i++ {
			switch object[i] {
			case '{':
				depth++
			case '}':
				depth--
			case '"':
				start := i + 1
				i = closingQuote(object, start)
				isKey := i+1 < len(object) && object[i+1] == ':'
				if depth == 1 && isKey && !yield(object[start:i]) {
					return
				}
			}
		}
	}
}

// closingQuote returns the index of the quote that ends the JSON string whose content begins at start.
// If there is none, the result is at least len(text).
func closingQuote(text string, start int) int {
	i := start
	for ; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}
