// Package threshold holds the sizes at which package graph and its subpackages change their algorithm or truncate
// a result. Servers always use the defaults. Tests lower them, so that small graphs reach the code for large ones.
// Package graph defines the terms.
// This package is not part of the supported API and may change in any version.
package threshold

// Set holds all thresholds of a graph. Its zero value is not usable, so start with Default.
type Set struct {
	Tuning
	Truncation
}

// Tuning holds the thresholds that choose between algorithms. They affect the cost of a query and the order of
// a list, but never turn one decision into another.
type Tuning struct {
	// MaxInlined limits the programs that the compiler inlines into one union.
	MaxInlined int
	// MaxIncluded limits how many referenced programs the compiler tracks per union when it looks for
	// redundant arrows.
	MaxIncluded int
	// MaxCoverSteps limits the work of deciding whether an arrow in a union is redundant.
	MaxCoverSteps int
	// MaxVisits limits the compiler's inlining work. After it has visited this many expressions and shapes,
	// it inlines only small stored relations.
	MaxVisits int
	// MinAllowance is the minimum memory budget, in bytes, for each optimization and cache of a graph. It
	// ensures that small schemas get every optimization.
	MinAllowance int
	// KindBits sets the maximum size of a bit set of subject kinds, which is 2^KindBits bits. In a larger
	// schema, several kinds share a bit. A check then skips fewer branches, and may run into a negative cycle
	// that it would otherwise avoid.
	KindBits int
	// MaxFamily limits the size of a group relation's family, which consists of the relation and all
	// relations that it takes members from. A relation with a larger family is not treated as a group
	// relation.
	MaxFamily int
	// MaxSearches limits the average number of union searches per program. If a graph exceeds this limit,
	// MaxSearchSteps or MaxOutlineEdges, it uses no union searches at all.
	MaxSearches int
	// SpareSearches is a fixed allowance of union searches in addition to MaxSearches, so that small schemas
	// never reach that limit.
	SpareSearches int
	// MaxSearchSteps limits the work of compiling the searches.
	MaxSearchSteps int
	// MaxOutlineEdges limits the edges in the outlines of all programs.
	MaxOutlineEdges int
	// MaxRefinements limits the rounds of partition refinement. The compiler uses that algorithm to find programs that
	// can share a search.
	MaxRefinements int
	// MaxSmallRoles selects how a union search stores its shapes. It uses a hash table for up to this many
	// shapes, and may switch to a bit set for more.
	MaxSmallRoles int
	// MaxArrows restricts the bit set representation to searches with few arrows. If more shapes than this
	// lead to other objects, a union search always uses a hash table.
	MaxArrows int

	// MaxSmallVisits selects how a search detects objects that it has already visited. It scans a slice until
	// it has made this many visits, and then switches to a hash table.
	MaxSmallVisits int
	// MaxGroups limits the groups that a check collects up front for its subjects. If the subjects are in
	// more groups, the check starts from the groups in the object's tuples instead.
	MaxGroups int
	// MaxSkippedPerPause limits the invisible tuple versions that a query skips between two pauses.
	MaxSkippedPerPause int
	// MaxDepends is the capacity of the dependency cache.
	MaxDepends int
	// IdleTuples is the number of tuples that a check follows before it starts reverse searches.
	IdleTuples int
	// IdleCredit delays each reverse search: the search starts with a debt of this many reads.
	IdleCredit int
	// CreditPerTuple paces a reverse search against the walk. For each tuple that the walk follows toward the
	// search's goal, the search may make this many reads.
	CreditPerTuple int
	// MaxGoals limits the reverse searches that one walk starts, because each may have to build an index.
	MaxGoals int
	// FirstChoice is the number of reads that a reverse search makes before it first reconsiders which
	// operand of each intersection to follow.
	FirstChoice int
	// ExpensiveWalk is the number of reads after which a check is considered expensive. It then also starts a
	// reverse search for the checked permission itself, or waits for an equal check that is in progress.
	ExpensiveWalk int
	// MinSpeculativeReads is the minimum read budget of a speculative walk.
	MinSpeculativeReads int
	// MaxStrayTuples limits how many consecutive tuples a speculative walk may follow away from its suggested
	// path.
	MaxStrayTuples int

	// MaxEstimateReads limits the reads for all estimates of one list.
	MaxEstimateReads int
	// MaxEstimates limits how many operands one list or search estimates. This also bounds the size of a
	// pagination cursor, which records the choices.
	MaxEstimates int
	// FreeEstimates is the number of operands for which building a reverse index is not charged. After that,
	// each index edge is charged as one read.
	FreeEstimates int
	// MaxReusedEntries limits the size of a memo that several decisions share. The memo is discarded when it
	// reaches this size.
	MaxReusedEntries int

	// FirstFilterEffort is the initial read budget for each operand when a row filter solves an intersection.
	// The budget grows until an operand succeeds.
	FirstFilterEffort int
	// MaxFilterSteps limits the work on the formula of a row filter. Beyond it, the filter is a plain list.
	MaxFilterSteps int
	// MinFilterCapacity is the number of values that an intermediate predicate may have, even if the row
	// filter's limit is lower.
	MinFilterCapacity int

	// ReadsPerTurn is the time slice of an impact analysis, in reads. After that many, it switches to another
	// permission.
	ReadsPerTurn int
	// ProbeAbove defines which groups an impact analysis treats as large: those with more atoms than this. In
	// a large group, it first checks each subject on a single atom, and postpones the subjects that show no
	// change there.
	ProbeAbove int
	// ExpandBatch is the number of tuples that an impact analysis reads from a tuple set at a time.
	ExpandBatch int
	// PeerReadsPerRow limits the search for subjects that have identical paths. A review may spend this many
	// reads on it per row.
	PeerReadsPerRow int
}

// Truncation holds the thresholds at which an explanation or an analysis is cut short. A truncated result is
// incomplete, but never wrong.
type Truncation struct {
	// MaxExplained limits the reads of an explanation, which keeps every tuple that it reads in memory.
	MaxExplained int
	// MaxSteps is the approximate limit on the steps of an explanation.
	MaxSteps int
	// MaxShown limits the tuples that an explanation shows for one relation or arrow.
	MaxShown int
	// MaxNearMissSearches limits the number of near-miss searches per explanation. These searches select
	// which tuples to show for a denial.
	MaxNearMissSearches int
	// MaxNearMissReads limits the reads of each near-miss search.
	MaxNearMissReads int
	// MaxPathWork limits the total work of the path searches in one explanation. The default is enough for
	// MaxExplained tuples.
	MaxPathWork int
	// MaxGrantWork limits the work of searching for additional grants, once the first has been found.
	MaxGrantWork int
	// MaxGrantPaths limits the paths of one grant.
	MaxGrantPaths int
	// MaxPathTuples limits the tuples of one path.
	MaxPathTuples int
	// MaxGrantsTuples limits the total number of tuples in all grants returned by a query. The first grant is
	// returned even if it exceeds the limit.
	MaxGrantsTuples int

	// MaxRounds limits the search for near misses. Each round explains the denial again, assuming that more
	// of the expired or caveated tuples are valid.
	MaxRounds int
	// MaxAssumed limits how many expired or caveated tuples the search for near misses assumes to be valid.
	MaxAssumed int
	// MaxSubjectTuples limits how many of the subject's tuples are scanned for expired grants.
	MaxSubjectTuples int
	// MaxExpiredReads limits the reads spent on checking whether the subject's expired tuples would have
	// granted access.
	MaxExpiredReads int
	// MaxFound limits how many remedies have their side effects computed.
	MaxFound int
	// MaxCandidates limits the tuples that are tried as the next change of a remedy.
	MaxCandidates int
	// MaxOwnTuples limits the changes in the remedy that deletes the subject's own tuples.
	MaxOwnTuples int
	// MaxFindReads limits the reads for finding remedies.
	MaxFindReads int
	// MaxEffectReads limits the reads for computing the effects of all remedies.
	MaxEffectReads int
	// MaxCountedObjects limits the counting of a remedy's side effects. Counting stops once more objects than
	// this are affected.
	MaxCountedObjects int
	// MaxKeptObjects limits how many objects are examined, per deleted tuple, when looking for access that
	// survives the deletion.
	MaxKeptObjects int
	// MaxKeptCandidates limits how many accesses are checked in total when looking for access that survives a
	// set of deletions.
	MaxKeptCandidates int

	// MaxImpactSize limits the memory of an impact analysis, in units of about 50 bytes.
	MaxImpactSize int
}

// Default returns the thresholds for production.
func Default() Set {
	return Set{
		Tuning: Tuning{
			MaxInlined:      64,
			MaxIncluded:     64,
			MaxCoverSteps:   1 << 12,
			MaxVisits:       1 << 23,
			MinAllowance:    1 << 20,
			KindBits:        10,
			MaxFamily:       16,
			MaxSearches:     4,
			SpareSearches:   64,
			MaxSearchSteps:  1 << 25,
			MaxOutlineEdges: 1 << 21,
			MaxRefinements:  16,
			MaxSmallRoles:   32,
			MaxArrows:       8,

			MaxSmallVisits:      16,
			MaxGroups:           64,
			MaxSkippedPerPause:  4096,
			MaxDepends:          4096,
			IdleTuples:          32,
			IdleCredit:          16,
			CreditPerTuple:      2,
			MaxGoals:            64,
			FirstChoice:         64,
			ExpensiveWalk:       1024,
			MinSpeculativeReads: 1024,
			MaxStrayTuples:      48,

			MaxEstimateReads: 32_768,
			MaxEstimates:     128,
			FreeEstimates:    16,
			MaxReusedEntries: 1 << 14,

			FirstFilterEffort: 32,
			MaxFilterSteps:    100_000,
			MinFilterCapacity: 30_000,

			ReadsPerTurn:    4096,
			ProbeAbove:      64,
			ExpandBatch:     64,
			PeerReadsPerRow: 20,
		},
		Truncation: Truncation{
			MaxExplained:        500_000,
			MaxSteps:            2000,
			MaxShown:            20,
			MaxNearMissSearches: 64,
			MaxNearMissReads:    10_000,
			MaxPathWork:         4_000_000,
			MaxGrantWork:        1_000_000,
			MaxGrantPaths:       16,
			MaxPathTuples:       1000,
			MaxGrantsTuples:     2000,

			MaxRounds:         3,
			MaxAssumed:        100,
			MaxSubjectTuples:  1000,
			MaxExpiredReads:   100_000,
			MaxFound:          12,
			MaxCandidates:     40,
			MaxOwnTuples:      100,
			MaxFindReads:      600_000,
			MaxEffectReads:    6_000_000,
			MaxCountedObjects: 1000,
			MaxKeptObjects:    20,
			MaxKeptCandidates: 300,

			MaxImpactSize: 2 << 20,
		},
	}
}
