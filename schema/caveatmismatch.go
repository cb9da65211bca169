package schema

import (
	"encoding/json"
	"math/big"
	"net/netip"
)

// IsMistyped reports whether a context, as tuple.DecodeContext returns it, has an unknown parameter or a value of the
// wrong type. OpenFGA ignores a tuple with such a context.
//
// Check is stricter. It also rejects values that have the right type but that pemba cannot evaluate reliably, such as
// rounded integers, infinity and IP addresses with a zone. Ignoring a tuple for such a value could lift a ban.
func (c *CompiledCaveat) IsMistyped(context map[string]any) bool {
	type argument struct {
		typ   *ParamType
		value any
	}
	var queue []argument
	for name, value := range context {
		typ, ok := c.params[name]
		if !ok {
			return true
		}
		queue = append(queue, argument{&typ, value})
	}
	for ; len(queue) > 0; queue = queue[1:] {
		typ, value := queue[0].typ, queue[0].value
		if list, ok := value.([]any); ok && typ.Name == "list" {
			for _, element := range list {
				queue = append(queue, argument{typ.Elem, element})
			}
		} else if entries, ok := value.(map[string]any); ok && typ.Name == "map" {
			for _, element := range entries {
				queue = append(queue, argument{typ.Elem, element})
			}
		} else if _, err := c.dialect.scalars.convert(typ, value); err != nil && !fitsLoosely(typ.Name, value) {
			return true
		}
	}
	return false
}

// fitsLoosely reports whether OpenFGA may accept a value that our own conversion to the named type rejects.
func fitsLoosely(typ string, value any) bool {
	text, _ := value.(string)
	switch typ {
	case "any":
		return true
	case "ipaddress":
		_, err := netip.ParseAddr(text)
		return err == nil
	case "int", "uint", "double":
		// OpenFGA receives a JSON number as a double, and parses a string with more precision.
		precision := uint(64)
		if n, ok := value.(json.Number); ok {
			text, precision = n.String(), 53
		}
		n, _, err := big.ParseFloat(text, 10, precision, big.ToNearestEven)
		return err == nil && (typ == "double" || n.IsInt() && (typ == "int" || n.Sign() >= 0))
	}
	return false
}
