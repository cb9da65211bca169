package store

import (
	"slices"
	"strings"
)

// TenantsAfter lists up to limit tenants whose names are greater than name,
// ordered by name. It visits all tenants, but sorts only those it returns.
func (s *Store) TenantsAfter(name string, limit int) []TenantInfo {
	if limit <= 0 {
		return nil
	}
	byName := func(a, b TenantInfo) int { return strings.Compare(a.Name, b.Name) }
	var page []TenantInfo
	// Once the page has been truncated, end is its last name. No greater name can be in the result.
	end := ""
	for ts := range s.state.Load().tenants.all() {
		if ts.info.Name <= name || end != "" && ts.info.Name > end {
			continue
		}
		page = append(page, ts.info)
		// Truncate the page only when it is twice as long as requested, so that each tenant costs
		// O(log limit).
		if len(page)/2 >= limit {
			slices.SortFunc(page, byName)
			page = page[:limit]
			end = page[limit-1].Name
		}
	}
	slices.SortFunc(page, byName)
	return page[:min(limit, len(page))]
}
