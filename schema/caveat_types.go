package schema

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
)

// ipType is the type ipaddress. It supports in_cidr(string) and equality.
var ipType = cel.OpaqueType("ipaddress")

// ipValue is a CEL value of type ipaddress. An IPv4 address in IPv6 form
// ("::ffff:10.0.0.1") equals the IPv4 address, so it cannot bypass a list of denied
// networks.
type ipValue struct{ addr netip.Addr }

func (v ipValue) Type() ref.Type { return ipType }
func (v ipValue) Value() any     { return v.addr }

func (v ipValue) Equal(other ref.Val) ref.Val {
	o, ok := other.(ipValue)
	return types.Bool(ok && o == v)
}

func (v ipValue) ConvertToType(t ref.Type) ref.Val {
	switch t {
	case types.StringType:
		return types.String(v.addr.String())
	case types.TypeType:
		return ipType
	}
	return types.NewErr("an ipaddress cannot become a %s", t.TypeName())
}

func (v ipValue) ConvertToNative(t reflect.Type) (any, error) {
	if reflect.TypeFor[netip.Addr]().AssignableTo(t) {
		return v.addr, nil
	}
	return nil, fmt.Errorf("an ipaddress cannot become a %v", t)
}

// A mappedMode selects the result of in_cidr for an address inside an IPv4-mapped network, such as
// "::ffff:10.0.0.0/104".
type mappedMode int

const (
	// rejectMapped makes in_cidr return an error, because neither true nor false is safe. Returning true
	// could activate a grant that had no effect in SpiceDB, which never matches such a network. Returning
	// false could let the address bypass a ban.
	rejectMapped mappedMode = iota
	// matchMapped makes in_cidr return true, as OpenFGA does.
	matchMapped
)

// inCIDRFunction declares ipaddress.in_cidr(string), as in SpiceDB:
// authzed.com/docs/spicedb/concepts/caveats.
func inCIDRFunction(mapped mappedMode) cel.EnvOption {
	return cel.Function("in_cidr",
		cel.MemberOverload("ipaddress_in_cidr_string", []*cel.Type{ipType, cel.StringType}, cel.BoolType,
			cel.BinaryBinding(func(ip, cidr ref.Val) ref.Val {
				prefix, err := netip.ParsePrefix(string(cidr.(types.String)))
				if err != nil {
					return types.NewErr("in_cidr: %q is not a network such as \"10.0.0.0/8\"", string(cidr.(types.String)))
				}
				network := unmapNetwork(prefix)
				isInside := network.Contains(ip.(ipValue).addr)
				if isInside && network != prefix && mapped == rejectMapped {
					return types.NewErr("in_cidr: %q is an IPv4-mapped network; write it as %q", prefix, network)
				}
				return types.Bool(isInside)
			})))
}

// unmapNetwork converts an IPv4-mapped network to IPv4. It returns other networks unchanged.
func unmapNetwork(network netip.Prefix) netip.Prefix {
	const mappedPrefixBits = 96
	if a := network.Addr(); a.Is4In6() && network.Bits() >= mappedPrefixBits {
		return netip.PrefixFrom(a.Unmap(), network.Bits()-mappedPrefixBits)
	}
	return network
}

// ipAddressFunction declares ipaddress(string), as in OpenFGA: openfga.dev/docs/modeling/conditions.
func ipAddressFunction() cel.EnvOption {
	return cel.Function("ipaddress",
		cel.Overload("string_to_ipaddress", []*cel.Type{cel.StringType}, ipType,
			cel.UnaryBinding(func(text ref.Val) ref.Val {
				if ip, ok := toIP(text.Value()); ok {
					return ip
				}
				return types.NewErr("ipaddress: %q is not an IP address such as \"10.0.0.1\"", text.Value())
			})))
}

// isSubtreeOfFunction declares map.isSubtreeOf(map), as in SpiceDB. It is true if every entry of the
// first map is also in the second. Nested maps are compared in the same way.
func isSubtreeOfFunction() cel.EnvOption {
	anyMap := cel.MapType(cel.StringType, cel.DynType)
	return cel.Function("isSubtreeOf",
		cel.MemberOverload("map_is_subtree_of_map", []*cel.Type{anyMap, anyMap}, cel.BoolType,
			cel.BinaryBinding(func(sub, tree ref.Val) ref.Val {
				return types.Bool(isSubtree(sub.(traits.Mapper), tree.(traits.Mapper)))
			})))
}

func isSubtree(sub, tree traits.Mapper) bool {
	for it := sub.Iterator(); it.HasNext() == types.True; {
		key := it.Next()
		want, _ := sub.Find(key)
		got, found := tree.Find(key)
		if !found {
			return false
		}
		wantMap, wantsMap := want.(traits.Mapper)
		gotMap, hasMap := got.(traits.Mapper)
		if wantsMap && hasMap {
			if !isSubtree(wantMap, gotMap) {
				return false
			}
		} else if types.Equal(want, got) != types.True {
			return false
		}
	}
	return true
}

// stringMap is a CEL map that iterates in sorted order, so that an expression has the same result on every
// node.
//
// Always use it through a pointer. CEL uses values as Go map keys, and the struct is not comparable.
type stringMap struct {
	traits.Mapper
	keys []ref.Val
	size uint32
}

func newStringMap(m map[string]ref.Val) ref.Val {
	values := make(map[ref.Val]ref.Val, len(m))
	keys := make([]ref.Val, 0, len(m))
	size := uint32(1)
	for _, k := range slices.Sorted(maps.Keys(m)) {
		key := types.String(k)
		keys = append(keys, key)
		values[key] = m[k]
		size += sizeOf(key) + sizeOf(m[k])
	}
	return &stringMap{types.NewRefValMap(types.DefaultTypeAdapter, values), keys, size}
}

func (m *stringMap) Iterator() traits.Iterator {
	return types.NewRefValList(types.DefaultTypeAdapter, m.keys).Iterator()
}

// AggregateSize returns the known total size, so that CEL need not compute it.
func (m *stringMap) AggregateSize(types.AggregateSizer) uint32 { return m.size }

// sizedList is a CEL list with a known total size.
type sizedList struct {
	traits.Lister
	size uint32
}

func newSizedList(elems []ref.Val) ref.Val {
	size := uint32(1)
	for _, e := range elems {
		size += sizeOf(e)
	}
	return sizedList{types.NewRefValList(types.DefaultTypeAdapter, elems), size}
}

// AggregateSize returns the known total size, so that CEL need not compute it.
func (l sizedList) AggregateSize(types.AggregateSizer) uint32 { return l.size }

// bytesPerUnit is the length of text that counts as one unit of size.
const bytesPerUnit = 10

// sizeOf returns the size of v in the units of maxCaveatMemory. Each value counts as one unit, as does every
// ten bytes of text. The result cannot overflow, because values are limited by the size of a request.
func sizeOf(v ref.Val) uint32 {
	switch v := v.(type) {
	case types.String:
		return uint32(len(v)/bytesPerUnit + 1)
	case types.Bytes:
		return uint32(len(v)/bytesPerUnit + 1)
	case types.AggregateSizeVisitor:
		return v.AggregateSize(nil)
	}
	return 1
}

// callCost computes the cost of a call from the size of its arguments. CEL's built-in model is too
// optimistic, because it counts comparing two maps or converting a string as a single step.
type callCost struct{}

var sizeCalculator = types.NewSizeCalculator(types.SizeCalculatorStringUnitLength(bytesPerUnit))

// CallCost returns the cost of one call. It returns nil to use CEL's own estimate.
func (callCost) CallCost(function, overload string, args []ref.Val, result ref.Val) *uint64 {
	cost := uint64(1)
	switch {
	case function == operators.Index, function == overloads.Size, overload == overloads.InMap, overload == overloads.AddList:
		// These operations take constant time.
		return &cost
	case function == overloads.Matches:
		return nil
	case function == matchesVariable:
		cost = variableMatchCost(args, result)
		return &cost
	}
	for _, arg := range args {
		switch arg.(type) {
		case types.String, types.Bytes, traits.Lister, traits.Mapper, *types.Optional:
			cost += uint64(sizeCalculator.AggregateSize(arg))
		}
	}
	return &cost
}

// checkParams checks the names and types of a caveat's parameters.
func checkParams(c *Caveat) Errors {
	var errs Errors
	seen := map[string]bool{}
	for i := range c.Params {
		p := &c.Params[i]
		switch {
		case seen[p.Name]:
			errs = append(errs, ErrorAt(p.Pos, p.Name, "caveat %s has a parameter of this name already", c.Name))
		case !c.OpenFGA && !isParamName(p.Name):
			errs = append(errs, ErrorAt(p.Pos, p.Name, "CEL does not allow this name"))
		}
		seen[p.Name] = true
		if err := checkParamType(&p.Type); err != nil {
			errs = append(errs, err)
		}
	}
	return errs[:min(len(errs), maxErrors)]
}

func checkParamType(t *ParamType) *Error {
	generic := t.Name == "list" || t.Name == "map"
	_, simple := scalars[t.Name]
	switch {
	case !generic && !simple:
		err := ErrorAt(t.Pos, t.Name, "unknown parameter type")
		err.Hint = DidYouMean(t.Name, append(slices.Sorted(maps.Keys(scalars)), "list", "map"))
		return err
	case generic && t.Elem == nil:
		return ErrorAt(t.Pos, t.Name, "requires the type of its elements, for example %s<string>", t.Name)
	case simple && t.Elem != nil:
		return ErrorAt(t.Pos, t.Name, "cannot have an element type")
	case generic:
		return checkParamType(t.Elem)
	}
	return nil
}

// celWords lists the names that a parameter cannot have. They are CEL's reserved words (see "Syntax" in
// doc/langdef.md of github.com/google/cel-spec) and its type names, which a variable would shadow.
var celWords = []string{
	"as", "break", "const", "continue", "else", "false", "for", "function", "if", "import", "in",
	"let", "loop", "namespace", "null", "package", "return", "true", "var", "void", "while",
	"bool", "bytes", "double", "dyn", "int", "list", "map", "null_type", "string", "type", "uint",
}

// maxParamName limits the name of a parameter, in bytes.
const maxParamName = 64

// isParamName reports whether s is an identifier that CEL accepts as the name of a variable.
func isParamName(s string) bool {
	if s == "" || len(s) > maxParamName || ('0' <= s[0] && s[0] <= '9') || slices.Contains(celWords, s) {
		return false
	}
	for i := range len(s) {
		if !isWordByte(s[i]) {
			return false
		}
	}
	return true
}
