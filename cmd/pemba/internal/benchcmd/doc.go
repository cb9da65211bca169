// Package benchcmd implements the command "pemba bench". It parses flags and prints reports. Package
// bench generates the load and measures it.
package benchcmd
