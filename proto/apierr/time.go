package apierr

import "time"

// TimeKey is the key of the metadata in which an error states the cluster's time, in the format of RFC 3339.
// An error has it if the request was refused because of a time that the client took from its own clock.
const TimeKey = "time"

// TimeMetadata returns the metadata of an error that states the cluster's time.
func TimeMetadata(now time.Time) map[string]string {
	return map[string]string{TimeKey: now.UTC().Format(time.RFC3339Nano)}
}
