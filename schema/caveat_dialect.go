package schema

import (
	"slices"
	"sync"

	"cel.dev/cel-go/cel"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// A dialect is a variant of CEL. It determines the syntax, the functions and the types of parameters.
type dialect struct {
	env     func() (*cel.Env, error) // shared by all caveats
	scalars scalarTypes
}

// A caveat uses the first of these dialects in which it compiles. New dialects go last, so that they
// never change the meaning of a stored schema.
var (
	plainCEL    = &dialect{newEnv(inCIDRFunction(rejectMapped), isSubtreeOfFunction()), scalars}
	optionalCEL = &dialect{newEnv(inCIDRFunction(rejectMapped), isSubtreeOfFunction(), cel.OptionalTypes(cel.OptionalTypesVersion(0))), scalars}
	// signedCEL treats uint parameters as int, as SpiceDB does.
	signedCEL = &dialect{optionalCEL.env, signedScalars}
)

// openfgaCEL is the only dialect under "use openfga".
var openfgaCEL = &dialect{newEnv(inCIDRFunction(matchMapped), ipAddressFunction()), openfgaScalars}

// newEnv returns a function that creates a CEL environment with these extensions on first use.
func newEnv(extensions ...cel.EnvOption) func() (*cel.Env, error) {
	return sync.OnceValues(func() (*cel.Env, error) {
		return cel.NewEnv(append(extensions,
			cel.ParserExpressionSizeLimit(maxCaveatLen),
			cel.ParserRecursionLimit(maxCaveatDepth),
			cel.ExpressionNodeLimit(maxCaveatNodes),
			cel.ParserErrorRecoveryLimit(1),
			cel.RegexProgramSizeLimit(maxRegexSize),
			cel.ASTValidators(cel.ValidateDurationLiterals(), cel.ValidateTimestampLiterals(), cel.ValidateRegexLiterals()),
		)...)
	})
}

// checkCaveat type-checks c and returns the first dialect in which it compiles. If budget is not nil, the
// estimated work is subtracted from it. Work that would exceed the budget is never started, and causes an
// error.
func checkCaveat(pacer *pace.Pacer, c *Caveat, budget *float64) (*dialect, *cel.Env, *cel.Ast, Errors) {
	errs := checkParams(c)
	if len(errs) > 0 {
		return nil, nil, nil, errs
	}
	if celDepth(c.Body) > maxBrackets {
		return nil, nil, nil, Errors{ErrorAt(c.BodyPos, "", "in caveat %s: brackets have more than %d levels of nesting", c.Name, maxBrackets)}
	}
	dialects := []*dialect{plainCEL, optionalCEL}
	if c.OpenFGA {
		dialects = []*dialect{openfgaCEL}
	} else if slices.ContainsFunc(c.Params, func(p Param) bool { return p.Type.scalar() == "uint" }) {
		dialects = append(dialects, signedCEL)
	}
	for _, d := range dialects {
		env, ast, found := d.check(pacer, c, budget)
		if len(found) == 0 || (budget != nil && *budget < 0) {
			return d, env, ast, found
		}
		// signedCEL is a fallback, so prefer the previous dialect's errors unless signedCEL produces fewer.
		if d != signedCEL || len(found) < len(errs) {
			errs = found
		}
	}
	return nil, nil, nil, errs
}

// check parses and type-checks c in the dialect d, and charges the work to budget if that is not nil.
// The parameters of c must be valid.
func (d *dialect) check(pacer *pace.Pacer, c *Caveat, budget *float64) (*cel.Env, *cel.Ast, Errors) {
	pacer.Pause()
	env, err := d.envWith(c.Params)
	if err != nil {
		return nil, nil, Errors{ErrorAt(c.Pos, c.Name, "%v", err)}
	}

	spend := func(work float64) bool {
		*budget -= work
		if work > maxStepWork {
			*budget = -1
		}
		return *budget >= 0
	}

	if budget != nil && !spend(parseWork(c.Body)) {
		return nil, nil, tooComplex(c)
	}
	ast, issues := env.Parse(c.Body)
	if issues.Err() == nil {
		if budget != nil && !spend(checkWork(c, ast)) {
			return nil, nil, tooComplex(c)
		}
		pacer.Pause()
		ast, issues = env.Check(ast)
	}
	if issues.Err() != nil {
		return nil, nil, bodyErrors(c, issues.Errors())
	}

	if ast.OutputType() != cel.BoolType {
		return nil, nil, Errors{ErrorAt(c.BodyPos, "", "the expression of caveat %s must have the type bool, not %s", c.Name, ast.OutputType())}
	}
	return env, ast, nil
}

// envWith returns the environment of d with a variable for each parameter.
func (d *dialect) envWith(params []Param) (*cel.Env, error) {
	base, err := d.env()
	if err != nil {
		return nil, err
	}
	vars := make([]cel.EnvOption, len(params))
	for i := range params {
		vars[i] = cel.Variable(params[i].Name, d.scalars.celType(&params[i].Type))
	}
	return base.Extend(vars...)
}

// scalar returns the name of the innermost type of t, such as "int" for list<map<int>>.
func (t ParamType) scalar() string {
	for t.Elem != nil {
		t = *t.Elem
	}
	return t.Name
}
