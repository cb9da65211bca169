package constraint

import (
	"encoding/json"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxGuesses limits how many contexts are tried in search of one that gives a caveat the desired value.
	maxGuesses = 3000
	// maxLiterals limits the literals that are taken from the expression of a caveat.
	maxLiterals = 16
	// maxCandidates limits the number of values to try for a map parameter.
	maxCandidates = 200
	// These limits bound the memory of the search. Caveats with more than maxGuessedParams parameters are not
	// searched. Lists and maps nested deeper than maxGuessedNesting are left empty.
	maxGuessedParams  = 64
	maxGuessedNesting = 3
)

// caveatLiteral finds useful test values in a CEL expression. It matches a string, an integer, or a field
// name after a dot, which may be a map key.
var caveatLiteral = regexp.MustCompile(`"[^"\\]{0,64}"|'[^'\\]{0,64}'|\b\d{1,15}\b|\.[A-Za-z_]\w{0,63}`)

// A contextGuesser looks for contexts that make the caveats of a counterexample true or false. It tries
// common values and the literals in the caveat, always in the same order.
type contextGuesser struct {
	pause  schema.Pauser
	schema *schema.Schema
	// known caches the results of guess.
	known map[caveatValue]guess
}

// A guess is the result of searching for a context that gives a caveat the desired value.
type guess struct {
	// context is the context that was found, as canonical JSON. It is "" for a caveat without parameters.
	context string
	isFound bool
}

type caveatValue struct {
	caveat string
	value  bool
}

// addContexts fills in the caveat contexts of a counterexample's tuples, so that each caveat has the value
// that the counterexample requires. It returns the requirements that it could not satisfy.
func (g *contextGuesser) addContexts(tuples []prove.Tuple) (lacking []caveatValue, err error) {
	for i, t := range tuples {
		if t.Caveat == "" {
			continue
		}
		want := caveatValue{t.Caveat, !t.IsCaveatFalse}
		result, err := g.guess(want)
		if err != nil {
			return nil, err
		}
		tuples[i].Context = result.context
		if !result.isFound {
			lacking = append(lacking, want)
		}
	}
	return lacking, nil
}

// guess searches for a context in which want.caveat evaluates to want.value. It caches the result.
func (g *contextGuesser) guess(want caveatValue) (guess, error) {
	if result, isKnown := g.known[want]; isKnown {
		return result, nil
	}
	i := slices.IndexFunc(g.schema.Caveats, func(c *schema.Caveat) bool { return c.Name == want.caveat })
	result, err := g.search(g.schema.Caveats[i], want.value)
	if err == nil {
		g.known[want] = result
	}
	return result, err
}

func (g *contextGuesser) search(caveat *schema.Caveat, want bool) (guess, error) {
	if len(caveat.Params) > maxGuessedParams {
		return guess{}, nil
	}
	compiled, err := g.pause.CompileCaveat(caveat)
	if err != nil {
		return guess{}, err
	}

	scalars := scalarsOf(caveat.Body)
	candidates := make([][]any, len(caveat.Params))
	for i, p := range caveat.Params {
		if err := g.pause(); err != nil {
			return guess{}, err
		}
		candidates[i] = slices.DeleteFunc(valuesOf(&p.Type, scalars, 1), func(v any) bool { return compiled.ValidateArg(p.Name, v) != nil })
		if len(candidates[i]) == 0 {
			return guess{}, nil
		}
	}

	random := rand.New(rand.NewPCG(1, 1))
	for attempt := range maxGuesses {
		if err := g.pause(); err != nil {
			return guess{}, err
		}

		// Start with the simplest candidates, which come first, and widen the choice with each few attempts.
		args := map[string]any{}
		for i, p := range caveat.Params {
			args[p.Name] = candidates[i][random.IntN(min(len(candidates[i]), 1+attempt/4))]
		}

		got, missing, err := compiled.EvalQuick(args)
		if err == nil && len(missing) == 0 && got == want {
			return newGuess(args), nil
		}
	}
	return guess{}, nil
}

// newGuess encodes args as a caveat context. If a tuple cannot store that context, isFound is false in the
// result.
func newGuess(args map[string]any) guess {
	data, err := json.Marshal(args)
	if err != nil {
		return guess{}
	}
	text, err := tuple.CanonicalContext(data)
	if err != nil {
		return guess{}
	}
	return guess{context: text, isFound: true}
}

// scalarsOf returns candidate argument values for a caveat with the given expression. The candidates are the
// expression's literals, its integer literals plus and minus one, and some common values of each scalar type.
func scalarsOf(body string) []any {
	number := func(n int64) any { return json.Number(strconv.FormatInt(n, 10)) }
	values := []any{true, false}
	for _, literal := range caveatLiteral.FindAllString(body, maxLiterals) {
		n, err := strconv.ParseInt(literal, 10, 64)
		if err == nil {
			values = append(values, number(n), number(n+1), number(n-1))
			continue
		}
		if key, isKey := strings.CutPrefix(literal, "."); isKey {
			values = append(values, key)
			continue
		}

		text := literal[1 : len(literal)-1]
		values = append(values, text)
		// For a network such as 10.0.0.0/8, also try its first address.
		if address, _, isNetwork := strings.Cut(text, "/"); isNetwork {
			values = append(values, address)
		}
	}

	return append(values, number(1), number(0), number(2), "a", "b", "10.0.0.1", "192.0.2.1", "10.0.0.0/8", "YQ==",
		"2030-01-01T12:00:00Z", "2000-01-01T00:00:00Z", "2100-01-01T00:00:00Z", "1h", "0s", "10000h")
}

// valuesOf returns a new slice of candidate values for a parameter of type t. For a scalar type, the
// candidates are the given scalars. For a list or map type, they are lists or maps that hold at most one
// element.
func valuesOf(t *schema.ParamType, scalars []any, nesting int) []any {
	if t.Elem == nil {
		return slices.Clone(scalars)
	}

	var elements []any
	if nesting <= maxGuessedNesting {
		elements = valuesOf(t.Elem, scalars, nesting+1)
	}

	if t.Name == "list" {
		values := []any{[]any{}}
		for _, e := range elements {
			values = append(values, []any{e})
		}
		return values
	}

	values := []any{map[string]any{}}
	for _, scalar := range scalars {
		key, isText := scalar.(string)
		for i := 0; isText && i < len(elements) && len(values) < maxCandidates; i++ {
			values = append(values, map[string]any{key: elements[i]})
		}
	}
	return values
}
