package schema

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/interpreter"
)

// CEL cannot be interrupted while it compiles, and even a short expression can take hours. So this file
// estimates the work before compiling. The estimates are upper bounds on CPU time in nanoseconds, fitted to
// measurements. FuzzValidate_TakesLimitedTime searches for expressions that exceed them.

// maxCompileWork limits the estimated work for all caveats of a schema together.
const maxCompileWork = float64(2 * time.Second)

// maxStepWork limits the estimated work of one uninterruptible step: either parsing a caveat, or
// type-checking and planning it. It bounds how long a canceled request can keep using a CPU.
const maxStepWork = float64(200 * time.Millisecond)

var macroCall = regexp.MustCompile(`\b(?:has|all|exists|exists_one|map|filter|optMap)\b`)

// parseWork estimates the work of parsing an expression. Macros are expensive, because the parser
// counts all nodes again after each one.
func parseWork(body string) float64 {
	macros := float64(len(macroCall.FindAllStringIndex(body, -1)))
	return 200_000 + float64(len(body))*(2000+macros*macros*20)
}

// checkWork estimates the work of type-checking and planning a parsed expression. The work depends on how
// large its types can become:
//
//   - A list or map literal with non-constant parts may add a level of nesting.
//   - A call to a function in typeWrappers may add a level, too.
//   - A map with non-constant keys may double the size of a type, as in list.map(x, {x: x}).
func checkWork(c *Caveat, parsed *cel.Ast) float64 {
	nodes := float64(len(c.Params))
	depth, width := 1.0, 1.0
	patterns := 0.0
	for i := range c.Params {
		levels := 1.0
		for t := c.Params[i].Type.Elem; t != nil; t = t.Elem {
			levels++
		}
		depth = max(depth, levels)
	}

	ast.PreOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		nodes++
		switch e.Kind() {
		case ast.ListKind:
			if !areLiterals(e.AsList().Elements()) {
				depth++
			}
		case ast.MapKind:
			var keys, values []ast.Expr
			for _, entry := range e.AsMap().Entries() {
				keys = append(keys, entry.AsMapEntry().Key())
				values = append(values, entry.AsMapEntry().Value())
			}
			if !areLiterals(keys) {
				width *= 2
			}
			if !areLiterals(keys) || !areLiterals(values) {
				depth++
			}
		case ast.CallKind:
			switch call := e.AsCall(); {
			case slices.Contains(typeWrappers, call.FunctionName()):
				depth++
			case call.FunctionName() == overloads.Matches && len(call.Args()) > 0:
				patterns += literalPatternWork(call.Args()[len(call.Args())-1])
			}
		}
	}))

	return nodes*(12_000+width*depth*(150+depth*depth)) + patterns
}

// typeWrappers lists the CEL functions that wrap the type of their argument in another type, as optional.of
// does.
var typeWrappers = []string{overloads.TypeConvertType, "of", "ofNonZeroValue"}

// areLiterals reports whether the list is not empty and holds only constants of simple types.
func areLiterals(exprs []ast.Expr) bool {
	for _, e := range exprs {
		if e.Kind() != ast.LiteralKind {
			return false
		}
	}
	return len(exprs) > 0
}

// literalPatternWork estimates the work of compiling the constant regular expressions in an argument to CEL's
// "matches" function. CEL compiles each one several times.
func literalPatternWork(pattern ast.Expr) (work float64) {
	ast.PreOrderVisit(pattern, ast.NewExprVisitor(func(e ast.Expr) {
		switch v := e.AsLiteral().(type) {
		case types.String:
			work += 5 * patternWork(string(v))
		case types.Bytes:
			work += 5 * patternWork(string(v))
		}
	}))
	return work
}

// wideRange detects character ranges in a regular expression that may span many characters. It matches the
// upper bound of such a range.
var wideRange = regexp.MustCompile(`-(?:\\x\{|[^\x00-\x{7ff}])`)

// patternWork estimates the work of compiling a regular expression. Unicode classes are expensive. Large
// character ranges are also expensive in a case-insensitive pattern, because each character must be
// case-folded.
func patternWork(pattern string) float64 {
	work := 10_000 + 500*len(pattern) + 60_000*(strings.Count(pattern, `\p`)+strings.Count(pattern, `\P`))
	// The compiler expands counted repetitions such as x{100}.
	if strings.Contains(pattern, "{") {
		work += 200_000
	}
	if strings.Contains(pattern, "(?") {
		work += 5_000_000*len(wideRange.FindAllStringIndex(pattern, -1)) + 100_000*strings.Count(pattern, "-")
	}
	return float64(work)
}

// matchesVariable is the name of the function that replaces CEL's "matches" for non-constant patterns. Such a
// pattern must be compiled on every evaluation, so this function's cost includes the compilation.
const matchesVariable = "matches_variable"

const (
	// workPerCost converts the result of patternWork to the units of maxCaveatCost.
	workPerCost = 1000
	// maxPatternWork limits the work of compiling one pattern that is not a constant.
	maxPatternWork = maxCaveatCost * workPerCost / 4
)

// limitPatterns is a CEL decorator that limits the cost of regular expressions. It replaces calls to
// "matches" with calls to matchVariable if the pattern is not a constant.
func limitPatterns(i interpreter.InterpretableV2) (interpreter.InterpretableV2, error) {
	call, ok := i.(interpreter.InterpretableCall)
	if !ok || call.Function() != overloads.Matches || len(call.Args()) != 2 {
		return i, nil
	}
	if _, isConstant := call.Args()[1].(interpreter.InterpretableConst); isConstant {
		return i, nil
	}
	return interpreter.NewCall(call.ID(), matchesVariable, matchesVariable, call.Args(), matchVariable), nil
}

// matchVariable matches a text against a pattern, unless the pattern is too expensive to compile.
func matchVariable(args ...ref.Val) ref.Val {
	text, isText := args[0].(types.String)
	pattern, isPattern := args[1].(types.String)
	if !isText || !isPattern {
		return types.NoSuchOverloadErr()
	}
	if patternWork(string(pattern)) > maxPatternWork {
		return types.NewErr("the regular expression is too complex")
	}
	switch size, err := types.RegexProgramSize(string(pattern)); {
	case err != nil:
		return types.WrapErr(err)
	case size > maxRegexSize:
		return types.NewErr("regex program size %d exceeds limit of %d", size, maxRegexSize)
	}
	return text.Match(pattern)
}

// variableMatchCost returns the cost of a call of matchVariable.
func variableMatchCost(args []ref.Val, result ref.Val) uint64 {
	pattern, _ := args[1].(types.String)
	cost := uint64(min(patternWork(string(pattern)), maxPatternWork) / workPerCost)
	if types.IsError(result) {
		return cost
	}
	return cost + uint64(sizeOf(args[0]))*uint64(len(pattern)/4+1)
}
