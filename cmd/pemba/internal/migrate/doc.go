// Package migrate fills a new tenant from another system: a running SpiceDB or OpenFGA, or an archive
// of a pemba cluster.
//
// A move takes a snapshot of its source and restores the tenant from it. The tenant answers nothing
// until it is complete, so the order of the tuples does not matter. The move can then follow the
// changes of the source. It ends by comparing the tenant with the source. The same comparison serves DiffTenants.
//
// The package prints nothing, and tells a Reporter what happens. It serves the command line, so its
// errors name the flags that would fix them.
package migrate
