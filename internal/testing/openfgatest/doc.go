// Package openfgatest tests the OpenFGA and AuthZEN APIs of a whole node. The tests with the build tag
// "external" run other programs: see "make integration ONLY=openfga".
package openfgatest
