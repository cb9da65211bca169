package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// benchTenant is the default tenant for generated data.
const benchTenant = "bench"

// prepareTenant chooses the tenant for the generated data, and loads the data if the flags request it. To
// keep a benchmark from writing to an application's tenant, it fails if the tenant does not end up holding
// the generated data.
func (b *benchRun) prepareTenant(ctx context.Context) error {
	o := b.options
	if b.env.Tenant == "default" {
		return errors.New("applications use the default tenant, so it gets no generated data; omit --tenant, or measure its own data with --permission")
	}
	b.env.Tenant = cmp.Or(b.env.Tenant, benchTenant)

	tenant := bench.Tenant{Conn: b.conns[0], Name: b.env.Tenant, Population: b.population}
	var err error
	switch {
	case o.load || o.loadOnly || o.spawn:
		err = b.load(ctx, tenant)
	case b.uses(bench.Write):
		err = tenant.RequireWritable(ctx)
	default:
		ctx, cancel := context.WithTimeout(ctx, b.env.Timeout)
		defer cancel()
		err = tenant.RequireLoaded(ctx)
	}

	var hint string
	switch {
	case errors.Is(err, bench.ErrNotLoaded):
		hint = "add --populate to create it, --spawn to measure a temporary server, or --permission to measure your own data"
	case errors.Is(err, bench.ErrOtherPlan):
		hint = fmt.Sprintf(`use these settings, name a new tenant with --tenant, or run "pemba tenant delete %s" first`, tenant.Name)
	case errors.Is(err, bench.ErrOtherData):
		hint = "name a new tenant with --tenant and add --populate, or measure this tenant's own data with --permission"
	default:
		return remoteError(b.addrs[0], err)
	}
	return &cli.HintError{Err: fmt.Errorf("use the tenant %s: %w", tenant.Name, err), Hint: hint}
}

// load writes the workload's schema and tuples, and prints how long that took.
func (b *benchRun) load(ctx context.Context, tenant bench.Tenant) error {
	before := b.spawned.resident()
	installed, err := tenant.Load(ctx)
	if err != nil {
		return err
	}
	installed.MemoryBefore = before
	installed.MemoryAfter = b.spawned.resident()
	b.installed = &installed
	fmt.Fprintf(b.env.Err, "loaded %d tuples into the tenant %s in %.2f s, %.0f per second", installed.Tuples, tenant.Name, installed.Seconds, installed.PerSecond)
	if grown := installed.MemoryAfter - before; grown > 0 {
		fmt.Fprintf(b.env.Err, ", %d bytes of memory per tuple", grown/int64(installed.Tuples))
	}
	fmt.Fprintln(b.env.Err)
	return nil
}
