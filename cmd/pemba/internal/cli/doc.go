// Package cli holds what all of pemba's commands share: the standard streams, common flags,
// connections to servers, and the formats of output and errors.
package cli
