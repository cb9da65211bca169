package cluster

import (
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// These divisors of Config.MinFreeDisk say how the usable half of a disk's reserve is shared.
const (
	// While a disk has at least three quarters of its reserve, all owners together may write
	// MinFreeDisk/commonDiskDivisor bytes between two measurements.
	commonDiskDivisor = 16
	// Beyond that, each owner may write MinFreeDisk/ownDiskDivisor bytes until the shortage ends.
	ownDiskDivisor = 64
)

// A diskReserve keeps one owner from using up the disks' reserve for revocations. The zero value is an
// unused reserve. Only sendGroups of a leader uses it.
type diskReserve struct {
	// common is what all owners have written since the time commonSince, apart from their own parts.
	common      int64
	commonSince time.Time
	// own is what each owner has used of its own part.
	own map[store.Owner]int64
}

// take charges p to the reserve, whose size is given in bytes, or returns why p does not fit. isScarce
// says that the common part is used up.
func (r *diskReserve) take(p *proposal, size int64, isScarce bool) error {
	if time.Since(r.commonSince) >= diskInterval {
		r.common = 0
		r.commonSince = time.Now()
	}
	bytes := int64(len(p.data)) + member.CommandOverhead
	if !isScarce && r.common+bytes <= size/commonDiskDivisor {
		r.common += bytes
		return nil
	}
	owner := p.claim.owner
	if r.own[owner]+bytes > size/ownDiskDivisor {
		return fmt.Errorf("%w: %s has used its part of the reserve for revocations, %d KiB", ErrDiskFull, owner, size/ownDiskDivisor>>10)
	}
	if r.own == nil {
		r.own = map[store.Owner]int64{}
	}
	r.own[owner] += bytes
	return nil
}
