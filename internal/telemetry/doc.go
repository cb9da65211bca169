// Package telemetry counts, times and traces the requests of the front doors. The code that makes
// decisions does not depend on it. A nil Meter or Tracer turns its feature off, and then costs only a
// comparison.
package telemetry
