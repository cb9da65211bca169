// Package clients runs the same scenarios through the Go, TypeScript and Python clients, against a cluster
// of real processes. It also tests their middleware in examples/sharing. Run it with "make integration
// ONLY=clients", which first installs the npm package and the wheel.
// This package is not part of the supported API and may change in any version.
//
// Each client is controlled through a driver, which reads one command per line and prints a one-line
// response. go_driver_test.go has the Go driver and documents the commands. The other drivers are in testdata.
package clients
