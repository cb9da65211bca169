package schema

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/big"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/interpreter"
)

// This file handles the cases in which OpenFGA or SpiceDB treats a caveat's arguments differently from pemba.

// IsMistyped reports whether a caveat context has an unknown parameter or a value of the wrong type. OpenFGA
// ignores a tuple with such a context. The values must be in the form that tuple.DecodeContext returns.
//
// [CompiledCaveat.ValidateArg] is stricter. It also rejects values that have the right type but that pemba
// cannot evaluate reliably, such as rounded integers, infinity and IP addresses with a zone. A tuple with
// such a value must not be ignored, because that could lift a ban.
func (c *CompiledCaveat) IsMistyped(context map[string]any) bool {
	for name, argument := range context {
		param, ok := c.params[name]
		if !ok {
			return true
		}
		for typ, value := range elementsOf(&param, argument) {
			if _, err := c.dialect.scalars.convert(typ, value); err != nil && !isValidInOpenFGA(typ.Name, value) {
				return true
			}
		}
	}
	return false
}

// elementsOf flattens a list or map argument, and yields each innermost value with its declared type. The
// order is deterministic. If a value should be a list or map but is not, it is yielded as is.
func elementsOf(typ *ParamType, argument any) iter.Seq2[*ParamType, any] {
	type element struct {
		typ   *ParamType
		value any
	}
	return func(yield func(*ParamType, any) bool) {
		for queue := []element{{typ, argument}}; len(queue) > 0; queue = queue[1:] {
			e := queue[0]
			inner := e.typ.Elem
			isAny := e.typ.Name == "any"
			if isAny {
				inner = e.typ
			}
			if list, ok := e.value.([]any); ok && (isAny || e.typ.Name == "list") {
				for _, value := range list {
					queue = append(queue, element{inner, value})
				}
			} else if entries, ok := e.value.(map[string]any); ok && (isAny || e.typ.Name == "map") {
				for _, key := range slices.Sorted(maps.Keys(entries)) {
					queue = append(queue, element{inner, entries[key]})
				}
			} else if !yield(e.typ, e.value) {
				return
			}
		}
	}
}

// isValidInOpenFGA reports whether OpenFGA would accept a value that pemba may reject. It handles only the
// types for which pemba is stricter, and returns false for all others.
func isValidInOpenFGA(typ string, value any) bool {
	switch typ {
	case "any":
		return true
	case "ipaddress":
		text, _ := value.(string)
		_, err := netip.ParseAddr(text)
		return err == nil
	case "int", "uint":
		n, ok := parseCompatNumber(value)
		return ok && n.IsInt() && (typ == "int" || n.Sign() >= 0)
	case "double":
		if n, ok := parseCompatNumber(value); ok {
			_, accuracy := n.Float64()
			return accuracy == big.Exact
		}
	}
	return false
}

// parseCompatNumber parses a json.Number or a string with the same precision as OpenFGA and SpiceDB. They
// receive a JSON number as a double, and parse a string with a 64-bit mantissa.
func parseCompatNumber(value any) (*big.Float, bool) {
	text, _ := value.(string)
	precision := uint(64)
	if n, ok := value.(json.Number); ok {
		text = n.String()
		precision = 53
	}
	n, _, err := big.ParseFloat(text, 10, precision, big.ToNearestEven)
	return n, err == nil
}

// CheckMigrated checks that a tuple with this caveat keeps its meaning when it is migrated to pemba. It
// returns an error if pemba may evaluate the tuple's stored context differently from the source server, or
// cannot evaluate a context that the source server can. The error says what to change.
//
// The source server is assumed to be OpenFGA if the schema has "use openfga", and SpiceDB otherwise. The
// context must be nil or in the form that tuple.DecodeContext returns.
func (c *CompiledCaveat) CheckMigrated(context map[string]any) error {
	if c.caveat.OpenFGA && c.IsMistyped(context) {
		// Both OpenFGA and pemba ignore the tuple.
		return nil
	}
	if difference := c.expressionDifference(); difference != "" {
		return fmt.Errorf("caveat %s %s", c.Name(), difference)
	}
	for _, name := range slices.Sorted(maps.Keys(context)) {
		if err := c.ValidateArg(name, context[name]); err != nil {
			return err
		}
		for typ, value := range elementsOf(new(c.params[name]), context[name]) {
			if difference := c.valueDifference(typ.Name, value); difference != "" {
				return fmt.Errorf("context.%s %s: %s", name, QuoteWord(showValue(value)), difference)
			}
		}
	}
	if _, _, err := c.Eval(context); errors.As(err, new(interpreter.EvalCancelledError)) {
		return fmt.Errorf("caveat %s exceeds pemba's evaluation limits with this context (%w); store smaller values", c.Name(), err)
	}
	return nil
}

// valueDifference explains why OpenFGA or SpiceDB may treat a value differently from pemba. It returns "" if
// they agree. The value must have passed ValidateArg.
func (c *CompiledCaveat) valueDifference(typ string, value any) string {
	text, isText := value.(string)
	if !isText {
		return ""
	}

	if c.caveat.OpenFGA {
		if strings.ContainsFunc(text, unicode.IsControl) {
			return "current versions of OpenFGA ignore a tuple with control characters, and pemba evaluates it; remove them"
		}
		if a, _ := netip.ParseAddr(text); a.Zone() != "" && strings.Contains(c.Body(), "ipaddress") {
			return "pemba cannot evaluate an IP address with a zone; remove the zone"
		}
		return ""
	}

	switch typ {
	case "uint":
		if _, ok := toInt(text); !ok {
			return `SpiceDB replaces a uint of 2^63 or more with 2^63-1, and pemba does not; store at most "9223372036854775807"`
		}
	case "double":
		if n, ok := parseCompatNumber(text); ok {
			theirs, _ := n.Float64()
			if ours, _ := toDouble(text); ours != types.Double(theirs) {
				return "SpiceDB and pemba round this string to different doubles; store it as a number"
			}
		}
	default:
		if c.isMappedNetwork(text) {
			return "it is " + mappedNetworkDifference
		}
	}
	return ""
}

const mappedNetworkDifference = "an IPv4-mapped network, which SpiceDB never matches and pemba cannot evaluate; use IPv4 notation"

// isMappedNetwork reports whether text is an IPv4-mapped network that the caveat may pass to in_cidr.
func (c *CompiledCaveat) isMappedNetwork(text string) bool {
	network, err := netip.ParsePrefix(text)
	return err == nil && unmapNetwork(network) != network && strings.Contains(c.Body(), "in_cidr")
}

var networkLiteral = regexp.MustCompile(`[[:xdigit:]:.]+/\d+`)

// expressionDifference explains why SpiceDB may evaluate the caveat differently from pemba, regardless of the
// stored context. The result completes a sentence that begins with the caveat's name. It is "" if they agree.
func (c *CompiledCaveat) expressionDifference() string {
	if c.caveat.OpenFGA {
		return ""
	}
	if slices.ContainsFunc(networkLiteral.FindAllString(c.Body(), -1), c.isMappedNetwork) {
		return "contains " + mappedNetworkDifference
	}
	if !strings.Contains(c.Body(), "isSubtreeOf") {
		return ""
	}
	hasMapOf := func(names ...string) bool {
		return slices.ContainsFunc(c.caveat.Params, func(p Param) bool { return p.Type.Name == "map" && slices.Contains(names, p.Type.scalar()) })
	}
	if hasMapOf("timestamp") || (hasMapOf("int") && hasMapOf("uint")) || (hasMapOf("int", "uint") && hasMapOf("double", "any")) {
		return "calls isSubtreeOf, in which SpiceDB distinguishes number types and UTC offsets, and pemba does not; declare its maps as map<any>"
	}
	return ""
}
