package schema

import (
	"regexp/syntax"
	"strings"
	"unsafe"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
)

// A short schema text can take thousands of times its size in memory, through partials, arrows and regular
// expressions. This file estimates that memory before it is allocated. All results are in bytes. The
// constants are fitted to measurements, and TestEstimate_BoundsTheHeap in package graph verifies them.

// EstimateParseMemory returns an upper bound, in bytes, on the memory needed to parse source. It does not
// parse source.
func EstimateParseMemory(source string) int64 {
	// In the worst case, each word becomes a TypeRestriction in a slice with spare capacity, and each slash
	// begins a comment.
	const wordBytes, slashBytes, includedBytes = 2 * int64(unsafe.Sizeof(TypeRestriction{})), 48, 16
	words := int64(0)
	isInWord := false
	for _, c := range []byte(source) {
		isLetter := c == '_' || (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '`'
		if isLetter && !isInWord {
			words++
		}
		isInWord = isLetter
	}
	size := int64(len(source)) + words*wordBytes + int64(strings.Count(source, "/"))*slashBytes
	if strings.Contains(source, "...") {
		size += maxIncluded * includedBytes
	}
	if strings.Contains(source, flagChains) {
		// Also count the helper permissions for chains. Schema.Stats allocates them before the caller has a
		// chance to reserve more memory.
		size += maxHelpers * helperBytes
	}
	return size
}

// Stats counts the parts of a schema, with its partials expanded and its chains lowered.
type Stats struct {
	Definitions, Relations int64
	// Types is the number of subject types in all relations. Terms is the number of nodes in all expressions.
	Types, Terms int64
	// Hops measures the fan-out of arrows. Each arrow counts once, plus once for each subject type on its
	// left side. Duplicate arrows within a definition are not counted.
	Hops int64
	// Uses measures the fan-out of references. Each time an expression refers to a relation, directly or in
	// an arrow, Uses grows by the number of subject types in that relation.
	Uses int64
	// NameBytes is the total length of the names that compiling and analyzing the schema may copy.
	NameBytes int64

	// TreeBytes estimates the memory of the syntax tree, without the text that it refers to.
	TreeBytes int64
	// CaveatBytes estimates the memory of the compiled caveats. It excludes their regular expressions; see
	// [EstimateRegexpMemory].
	CaveatBytes int64
}

// Stats counts the parts of s, which need not be valid. It takes time proportional to the number of parts.
func (s *Schema) Stats() Stats {
	s = limitedLowering(s).schema()
	parts := Stats{Definitions: int64(len(s.Definitions)), TreeBytes: commentBytes(s.Trailing)}
	for _, p := range s.Partials {
		parts.addTree((*Definition)(p))
	}
	for _, d := range s.Definitions {
		parts.addTree(d)
		parts.addDefinition(d)
	}
	for _, c := range s.Caveats {
		// A caveat is compiled to four CEL programs. Each may have one node per two bytes of source.
		const caveatBytes, paramBytes, bodyByteBytes = 12 << 10, 600, 600
		parts.CaveatBytes += caveatBytes + int64(len(c.Params))*paramBytes + int64(len(c.Body))*bodyByteBytes
		parts.TreeBytes += commentBytes(c.Doc)
	}
	return parts
}

func commentBytes(lines []string) int64 { return int64(cap(lines)) * int64(unsafe.Sizeof("")) }

// addTree adds the memory of the syntax tree of d to s.TreeBytes. Relations that d includes from a partial
// are not counted, because they are shared.
func (s *Stats) addTree(d *Definition) {
	const definitionBytes, memberBytes, relationBytes, termBytes = 200, 80, 144, 80
	s.TreeBytes += definitionBytes + commentBytes(d.Doc) + commentBytes(d.Trailing) + int64(cap(d.Relations))*int64(unsafe.Sizeof(&Relation{}))
	for _, m := range d.sourceMembers() {
		r := m.Relation
		if r == nil {
			s.TreeBytes += memberBytes + commentBytes(m.Spread.Doc)
			continue
		}
		s.TreeBytes += relationBytes + commentBytes(r.Doc) + int64(exprSize(r.Rewrite)+len(r.TypeAnnotation))*termBytes
		s.TreeBytes += int64(cap(r.Types)) * int64(unsafe.Sizeof(TypeRestriction{}))
	}
}

// addDefinition counts the relations of d and their parts.
func (s *Stats) addDefinition(d *Definition) {
	typesOf := make(map[string]int64, len(d.Relations))
	for _, r := range d.Relations {
		typesOf[r.Name] += int64(len(r.Types))
	}

	arrows := map[[2]string]bool{}
	var addExpr func(r *Relation, e Expr)
	addExpr = func(r *Relation, e Expr) {
		s.Terms++
		switch e := e.(type) {
		case *This:
			s.Uses += int64(len(r.Types))
		case *Ref:
			s.Uses += typesOf[e.Name]
		case *Arrow:
			s.Uses += typesOf[e.Tupleset]
			if key := [2]string{e.Tupleset, e.Target}; !arrows[key] {
				arrows[key] = true
				s.Hops += 1 + typesOf[e.Tupleset]
				s.NameBytes += int64(len(e.Tupleset) + len(e.Target))
			}
		}
		for _, child := range Children(e) {
			addExpr(r, child)
		}
	}

	s.NameBytes += int64(len(d.Name))
	for _, r := range d.Relations {
		s.Relations++
		s.Types += int64(len(r.Types))
		s.NameBytes += int64(len(r.Name))
		addExpr(r, r.Expr())
	}
}

// Bytes estimates the memory that d uses, in bytes.
func (d *Dependencies) Bytes() int64 {
	const listBytes, polarityBytes = 130, 80
	size := int64(len(d.uses)+len(d.usedBy))*listBytes + int64(len(d.polarity))*polarityBytes + int64(cap(d.checked))*int64(unsafe.Sizeof(vertex{}))
	for _, edges := range []map[vertex][]dependency{d.uses, d.usedBy} {
		for _, list := range edges {
			size += int64(cap(list)) * int64(unsafe.Sizeof(dependency{}))
		}
	}
	return size
}

// EstimateRegexpMemory estimates how many bytes the constant regular expressions in c use after compilation.
// The caveat must have been validated, because parsing an arbitrary expression can be very slow.
func EstimateRegexpMemory(c *Caveat) int64 {
	if !strings.Contains(c.Body, overloads.Matches) {
		return 0
	}
	dialects := []*dialect{plainCEL, optionalCEL}
	if c.OpenFGA {
		dialects = []*dialect{openfgaCEL}
	}
	for _, d := range dialects {
		env, err := d.env()
		if err != nil {
			continue
		}
		parsed, issues := env.Parse(c.Body)
		if issues.Err() == nil {
			return patternBytesIn(parsed.NativeRep().Expr())
		}
	}
	return 0
}

// patternBytesIn estimates the memory used by all constant regular expressions in an expression tree.
func patternBytesIn(root ast.Expr) (size int64) {
	addLiteral := ast.NewExprVisitor(func(e ast.Expr) {
		switch v := e.AsLiteral().(type) {
		case types.String:
			size += patternBytes(string(v))
		case types.Bytes:
			size += patternBytes(string(v))
		}
	})
	ast.PreOrderVisit(root, ast.NewExprVisitor(func(e ast.Expr) {
		if call := e.AsCall(); e.Kind() == ast.CallKind && call.FunctionName() == overloads.Matches && len(call.Args()) > 0 {
			ast.PreOrderVisit(call.Args()[len(call.Args())-1], addLiteral)
		}
	}))
	return size
}

// patternBytes estimates the memory used by one regular expression, which is compiled into each of a caveat's
// four programs.
func patternBytes(pattern string) int64 {
	const programs, patternOverhead, instructionBytes, runeBytes = 4, 1024, 200, 8
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		// CEL cannot compile it either.
		return 0
	}
	instructions, runes := regexpSize(parsed)
	// CEL rejects longer programs.
	instructions = min(instructions, maxRegexSize)
	if strings.Contains(pattern, "^") || strings.Contains(pattern, `\A`) {
		// In an anchored pattern, each instruction may get its own copy of the character classes.
		runes *= instructions
	}
	return programs * (patternOverhead + instructions*instructionBytes + runes*runeBytes)
}

// regexpSize estimates the size of re after compilation. It returns the number of instructions, and the
// number of runes needed to store the character ranges. A literal counts as one range.
func regexpSize(re *syntax.Regexp) (instructions, runes int64) {
	switch re.Op {
	case syntax.OpLiteral:
		return int64(len(re.Rune)), 2
	case syntax.OpCharClass:
		return 1, int64(len(re.Rune))
	}
	for _, sub := range re.Sub {
		subInstructions, subRunes := regexpSize(sub)
		instructions += subInstructions
		runes += subRunes
	}
	if re.Op == syntax.OpRepeat {
		// Each optional repetition needs a branch.
		instructions = instructions*int64(max(re.Min, re.Max, 1)) + int64(max(re.Max-re.Min, 0))
	}
	return instructions + int64(1+len(re.Sub)), runes
}
