package member

// SnapshotRequest is an operator's request that members replace their snapshot and log by new files.
// A member does so only after it has verified its memory and compared it with that of the voters.
type SnapshotRequest struct {
	// All selects all members. Otherwise ID selects one.
	All bool
	ID  string
	// Force lets a member proceed without the comparison if too few voters are available for it. A
	// member whose memory is found to be damaged or different never proceeds.
	Force bool
}

// SnapshotResult is what one member has done about a SnapshotRequest.
type SnapshotResult struct {
	ID string
	// Index is the last log index that the new snapshot covers. It is valid only if Problem is empty.
	Index uint64
	// Problem says why the member has not replaced its files.
	Problem string
}
