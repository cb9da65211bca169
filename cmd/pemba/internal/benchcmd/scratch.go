package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// validateWrites checks that a run on existing data has --write-relation if and only if it measures writes.
func (b *benchRun) validateWrites() error {
	o := b.options
	typ, relation, _ := strings.Cut(o.writeRelation, "#")
	switch {
	case o.writeRelation == "" && o.usesExistingData() && b.uses(bench.Write):
		return errors.New("--queries and --permission write nothing by default; add --write-relation TYPE#RELATION, or remove write from --op and --mix")
	case o.writeRelation == "":
		return nil
	case typ == "" || relation == "":
		return fmt.Errorf("--write-relation %q: expected TYPE#RELATION, for example document#viewer", o.writeRelation)
	case !b.uses(bench.Write):
		return errors.New("--write-relation has no effect without writes; add them, for example with --op mixed --mix check=99,write=1")
	}
	return nil
}

// prepareScratch sets b.scratch if the run measures writes.
func (b *benchRun) prepareScratch(ctx context.Context) (err error) {
	if !b.uses(bench.Write) {
		return nil
	}
	if b.population != nil {
		b.scratch = b.population.NewScratch(b.env.Tenant)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, b.env.Timeout)
	defer cancel()
	name := b.options.writeRelation
	typ, relation, _ := strings.Cut(name, "#")
	b.scratch, err = bench.NewScratch(ctx, b.conns[0], b.env.Tenant, typ, relation)
	if err != nil {
		return fmt.Errorf("--write-relation %s: %w", name, remoteError(b.addrs[0], err))
	}
	fmt.Fprintf(b.env.Err, "writing temporary tuples to %s; watches and the audit trail see them, and they may invalidate fewer cached results than real writes\n",
		name)
	fmt.Fprintln(b.env.Err, "if this process is killed, delete them with:", b.cleanupCommand())
	return nil
}

// cleanUp deletes the tuples that the run has written, even if ctx is done.
func (b *benchRun) cleanUp(ctx context.Context) error {
	if b.scratch == nil || b.options.spawn {
		return nil
	}
	c, err := client.Dial(client.Config{Addrs: b.addrs, Timeout: b.env.Timeout, DialOptions: b.dialOptions})
	if err == nil {
		defer c.Close()
		err = b.scratch.CleanUp(context.WithoutCancel(ctx), c, b.env.Timeout)
	}
	if err == nil {
		return nil
	}
	return cli.AfterSignal(&cli.HintError{
		Err:  fmt.Errorf("delete the benchmark's temporary tuples: %w", remoteError(strings.Join(b.addrs, ","), err)),
		Hint: "delete them with: " + b.cleanupCommand(),
	})
}

// cleanupCommand returns a shell command that deletes the tuples of this run and no others.
func (b *benchRun) cleanupCommand() string {
	f := b.scratch.Filter()
	words := []string{
		"pemba tuple delete --filter", cli.ShellWord(f.Type + "#" + f.Relation), "--prefix", cli.ShellWord(f.IDPrefix),
		"--tenant", cli.ShellWord(cmp.Or(b.env.Tenant, "default")),
	}
	return strings.Join(append(words, b.options.connectionFlags...), " ")
}
