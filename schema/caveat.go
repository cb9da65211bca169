package schema

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/interpreter"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/tuple"
)

// Limits on a caveat's expression and on one evaluation. Together they bound every
// evaluation to about a tenth of a second, because they limit both the work and the
// size of every intermediate value.
const (
	maxCaveatLen   = 16 << 10  // code points in one expression
	maxCaveatText  = 128 << 10 // bytes in all expressions of a schema
	maxBrackets    = 20        // nesting depth of brackets
	maxCaveatDepth = 50        // nesting depth of the expression, including operators
	maxCaveatNodes = 10_000    // nodes in the expression after macro expansion
	maxRegexSize   = 1_000     // instructions in a compiled regular expression

	// maxCaveatCost limits the work of one evaluation. Each operation costs one unit, plus the size
	// of the values that it processes.
	maxCaveatCost = 100_000
	// maxCaveatMemory limits the size of any value. The unit is one element or ten bytes of text.
	maxCaveatMemory = 10_000
)

// These limits keep EvalQuick to about a millisecond.
const (
	// maxQuickCost limits the work, in the units of maxCaveatCost.
	maxQuickCost = 1_000
	// maxQuickText limits the total size of the arguments, in the units of maxCaveatMemory. It applies only
	// to caveats that use regular expressions.
	maxQuickText = 100
)

// A CompiledCaveat evaluates a caveat for given arguments. It is immutable and safe
// for concurrent use.
type CompiledCaveat struct {
	caveat  *Caveat
	dialect *dialect
	params  map[string]ParamType
	// unused lists the parameters that the expression never references.
	unused []Param
	// matches is true if the caveat uses regular expressions. CEL underestimates their cost.
	matches bool
	// quick holds the programs that EvalQuick runs.
	quick programs
	// unrestricted returns the CEL programs for Eval, creating them on first use.
	unrestricted func() (programs, error)
	// unknown maps each parameter to the CEL attribute pattern that marks its argument as missing.
	unknown map[string]*cel.AttributePatternType
}

// programs holds the two CEL programs that evaluate a caveat within one cost limit.
type programs struct {
	full    cel.Program // runs if every parameter has an argument
	partial cel.Program // runs if some arguments are missing
}

// CompileCaveat type-checks c and prepares it for evaluation. The result refers to c but never
// modifies it. An error has the type Errors, with positions in the schema's text.
func CompileCaveat(c *Caveat) (*CompiledCaveat, error) { return newCompiledCaveat(pace.Unpaced(), c) }

func newCompiledCaveat(pacer *pace.Pacer, c *Caveat) (*CompiledCaveat, error) {
	d, env, ast, errs := checkCaveat(pacer, c, nil)
	if len(errs) > 0 {
		return nil, errs
	}

	pacer.Pause()
	quick, err := planCaveat(env, ast, maxQuickCost)
	if err != nil {
		return nil, Errors{ErrorAt(c.BodyPos, "", "%v", err)}
	}

	out := &CompiledCaveat{
		caveat:  c,
		dialect: d,
		unused:  unusedParams(c, ast),
		matches: usesPatterns(ast),
		quick:   quick,
		unrestricted: sync.OnceValues(func() (programs, error) {
			// Few caveats ever need these programs, so type-checking again is cheaper than keeping env and
			// ast in memory.
			env, ast, errs := d.check(pace.Unpaced(), c, nil)
			if len(errs) > 0 {
				return programs{}, errs
			}
			return planCaveat(env, ast, maxCaveatCost)
		}),
		params:  map[string]ParamType{},
		unknown: map[string]*cel.AttributePatternType{},
	}
	for _, p := range c.Params {
		out.params[p.Name] = p.Type
		out.unknown[p.Name] = cel.AttributePattern(p.Name)
	}
	return out, nil
}

// planCaveat builds the programs for a type-checked expression.
func planCaveat(env *cel.Env, ast *cel.Ast, maxCost uint64) (p programs, err error) {
	limits := []cel.ProgramOption{cel.CostLimit(maxCost), cel.CostTracking(callCost{}), cel.MemoryLimit(maxCaveatMemory), cel.CustomDecoratorV2(limitPatterns)}
	p.full, err = env.Program(ast, append(limits, cel.EvalOptions(cel.OptOptimize))...)
	if err != nil {
		return p, err
	}
	p.partial, err = env.Program(ast, append(limits, cel.EvalOptions(cel.OptOptimize, cel.OptPartialEval))...)
	return p, err
}

// usesPatterns reports whether a type-checked expression uses regular expressions.
func usesPatterns(ast *cel.Ast) bool {
	for _, ref := range ast.NativeRep().ReferenceMap() {
		if slices.Contains(ref.OverloadIDs, overloads.Matches) || slices.Contains(ref.OverloadIDs, overloads.MatchesString) {
			return true
		}
	}
	return false
}

// Name returns the caveat's name.
func (c *CompiledCaveat) Name() string { return c.caveat.Name }

// Body returns the caveat's expression as written in the schema.
func (c *CompiledCaveat) Body() string { return c.caveat.Body }

// HasParam reports whether the caveat has a parameter of the given name.
func (c *CompiledCaveat) HasParam(name string) bool {
	_, ok := c.params[name]
	return ok
}

// Params returns the names of the parameters, sorted.
func (c *CompiledCaveat) Params() []string { return sortedNames(c.caveat.Params) }

// ParamType returns the type of a parameter in schema syntax, such as "list<string>". It returns "" if
// there is no such parameter.
func (c *CompiledCaveat) ParamType(name string) string {
	if t, ok := c.params[name]; ok {
		return t.String()
	}
	return ""
}

// UsesParam reports whether the expression uses a parameter of the given name.
func (c *CompiledCaveat) UsesParam(name string) bool {
	return c.HasParam(name) && !slices.ContainsFunc(c.unused, func(p Param) bool { return p.Name == name })
}

// Eval evaluates the caveat. The arguments are JSON values, as returned by tuple.DecodeContext. Keys that are
// not parameters are ignored.
//
// If the result depends on parameters that have no argument, Eval returns their sorted names, and the boolean
// result is meaningless. Under "use openfga", the result always depends on all parameters.
//
// An argument of the wrong type causes a *tuple.FieldError. Other errors come from CEL, for example for a
// division by zero, a missing key or an exceeded limit. After an error, the caveat is neither true nor false.
func (c *CompiledCaveat) Eval(args map[string]any) (value bool, missing []string, err error) {
	p, err := c.unrestricted()
	if err != nil {
		return false, nil, err
	}
	return c.eval(args, p, math.MaxInt)
}

// ErrQuickLimit is returned by [CompiledCaveat.EvalQuick] if an evaluation exceeds its limits.
var ErrQuickLimit = errors.New("the evaluation exceeds the quick limit")

// EvalQuick evaluates the caveat as Eval does, but under much lower limits. It returns ErrQuickLimit
// instead of working for more than about a millisecond, and the caller can then fall back to Eval.
func (c *CompiledCaveat) EvalQuick(args map[string]any) (value bool, missing []string, err error) {
	maxSize := math.MaxInt
	if c.matches {
		maxSize = maxQuickText
	}
	value, missing, err = c.eval(args, c.quick, maxSize)
	var canceled interpreter.EvalCancelledError
	if errors.As(err, &canceled) && canceled.Cause == interpreter.CostLimitExceeded {
		err = ErrQuickLimit
	}
	return value, missing, err
}

// eval evaluates the caveat with the programs p. It returns ErrQuickLimit if the total size of the
// arguments exceeds maxSize.
func (c *CompiledCaveat) eval(args map[string]any, p programs, maxSize int) (value bool, missing []string, err error) {
	size := 0
	vars := make(map[string]any, len(c.caveat.Params))
	var unknown []*cel.AttributePatternType
	for i := range c.caveat.Params {
		param := &c.caveat.Params[i]
		arg, given := args[param.Name]
		if !given {
			unknown = append(unknown, c.unknown[param.Name])
			continue
		}
		v, err := c.dialect.scalars.convertArg(&param.Type, arg)
		if err != nil {
			return false, nil, c.fieldError(param.Name, err)
		}
		vars[param.Name] = v
		size += int(sizeOf(v))
	}

	if c.caveat.OpenFGA && len(unknown) > 0 {
		return false, slices.DeleteFunc(c.Params(), func(name string) bool { return vars[name] != nil }), nil
	}
	if size > maxSize {
		return false, nil, ErrQuickLimit
	}

	out, err := p.run(vars, unknown)
	if err != nil {
		return false, nil, err
	}
	switch out := out.(type) {
	case types.Bool:
		return bool(out), nil, nil
	case *types.Unknown:
		return false, variablesOf(out), nil
	}
	return false, nil, fmt.Errorf("the result %v is not a bool", out)
}

// run evaluates the expression with the given variables. If any arguments are marked as unknown, it uses
// partial evaluation.
func (p programs) run(vars map[string]any, unknown []*cel.AttributePatternType) (ref.Val, error) {
	if len(unknown) == 0 {
		out, _, err := p.full.Eval(vars)
		return out, err
	}
	activation, err := cel.PartialVars(vars, unknown...)
	if err != nil {
		return nil, err
	}
	out, _, err := p.partial.Eval(activation)
	return out, err
}

// variablesOf returns the names of the variables in u, sorted.
func variablesOf(u *types.Unknown) []string {
	var names []string
	for _, id := range u.IDs() {
		trails, _ := u.GetAttributeTrails(id)
		for _, t := range trails {
			names = append(names, t.Variable())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ValidateArg returns a *tuple.FieldError unless v is a valid argument for the named parameter. v is a JSON
// value as tuple.DecodeContext returns it.
func (c *CompiledCaveat) ValidateArg(name string, v any) error {
	t, ok := c.params[name]
	if !ok {
		fix := fmt.Sprintf("caveat %s has no such parameter", c.Name())
		if hint := DidYouMean(name, sortedNames(c.caveat.Params)); hint != "" {
			fix += ", " + hint
		}
		return &tuple.FieldError{Field: "context." + name, Value: showValue(v), Hint: fix}
	}
	if _, err := c.dialect.scalars.convertArg(&t, v); err != nil {
		return c.fieldError(name, err)
	}
	return nil
}

func sortedNames(params []Param) []string {
	var names []string
	for _, p := range params {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}

// fieldError adds the parameter name and the caveat name to a conversion error.
func (c *CompiledCaveat) fieldError(param string, err error) error {
	var bad *conversionError
	if !errors.As(err, &bad) {
		return err
	}
	return &tuple.FieldError{
		Field: "context." + param + bad.path,
		Value: showValue(bad.value),
		Hint:  fmt.Sprintf("parameter %s of caveat %s must be %s", param, c.Name(), bad.want),
	}
}

func tooComplex(c *Caveat) Errors {
	err := ErrorAt(c.Pos, c.Name, "the caveats up to this one are too complex to compile")
	err.Hint = "use fewer macros, nested lists and maps, maps whose keys are not constants, and large regular expressions"
	return Errors{err}
}

// bodyErrors converts CEL's errors, whose positions are relative to the caveat's body, to errors with
// positions in the schema. It stops after the first syntax error.
func bodyErrors(c *Caveat, found []*cel.Error) Errors {
	var errs Errors
	for _, e := range found[:min(len(found), maxErrors)] {
		pos := c.BodyPos
		switch line := e.Location.Line(); {
		case pos == Pos{} || line < 1:
			// The position is unknown, so the error points at the body.
		case line == 1:
			pos.Column += e.Location.Column()
		default:
			pos = Pos{pos.Line + line - 1, e.Location.Column() + 1}
		}
		err := bodyError(c, pos, e.Message)
		errs = append(errs, err)
		err.Syntax = strings.HasPrefix(e.Message, "Syntax error")
		if err.Syntax {
			break
		}
	}
	return errs
}

// bodyError converts a CEL error message to an Error. If the message is about an unknown name, the error
// suggests a similar parameter name.
func bodyError(c *Caveat, pos Pos, message string) *Error {
	if _, rest, ok := strings.Cut(message, "undeclared reference to '"); ok {
		word, _, _ := strings.Cut(rest, "'")
		err := ErrorAt(pos, word, "caveat %s has no such parameter or function", c.Name)
		err.Hint = DidYouMean(word, sortedNames(c.Params))
		return err
	}
	return ErrorAt(pos, "", "in caveat %s: %s", c.Name, strings.Join(strings.Fields(message), " "))
}

// checkCaveat type-checks c and records its unused parameters.
func (v *validator) checkCaveat(c *Caveat) {
	v.celText += len(c.Body)
	if v.celText > maxCaveatText {
		if v.celText-len(c.Body) <= maxCaveatText {
			v.report(ErrorAt(c.Pos, c.Name, "the caveats up to this one have more than %d bytes of expressions", maxCaveatText), nil)
		}
		return
	}
	if v.budget != nil && *v.budget < 0 {
		// An earlier caveat exhausted the budget, and that error has already been reported.
		return
	}
	_, _, ast, errs := checkCaveat(v.pacer, c, v.budget)
	for _, err := range errs {
		v.report(err, nil)
	}
	if len(errs) == 0 {
		v.unused[c] = unusedParams(c, ast)
	}
}

// unusedParams returns the parameters that a checked expression does not use.
func unusedParams(c *Caveat, ast *cel.Ast) []Param {
	used := map[string]bool{}
	for _, ref := range ast.NativeRep().ReferenceMap() {
		used[ref.Name] = true
	}
	return slices.DeleteFunc(slices.Clone(c.Params), func(p Param) bool { return used[p.Name] })
}

// celDepth returns the nesting depth of brackets in a CEL expression. CEL's parser limits the depth
// too, but can take a long time to reach its limit.
func celDepth(body string) int {
	depth, deepest := 0, 0
	for i := 0; i < len(body); {
		switch c := body[i]; {
		case c == '/' && strings.HasPrefix(body[i:], "//"):
			i = endOfLine(body, i)
			continue
		case isWordByte(c), c == '"', c == '\'':
			if n := celWordLen(body[i:]); n > 0 {
				i += n
				continue
			}
		case strings.IndexByte("([{", c) >= 0:
			depth++
			deepest = max(deepest, depth)
		case strings.IndexByte(")]}", c) >= 0:
			depth--
		}
		i++
	}
	return deepest
}
