package opscmd

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/store"
)

// A loadedData presents a store that was loaded from an archive as a commitlog.Source. It never changes.
type loadedData struct {
	store *store.Store
	clock *clock.Clock
}

func (d loadedData) Store() *store.Store { return d.store }

func (d loadedData) Ready() bool { return true }

func (d loadedData) LastContact() time.Duration { return 0 }

func (d loadedData) Clock() *clock.Clock { return d.clock }

func (d loadedData) Wait(_ context.Context, rev uint64) error {
	if rev > d.store.Revision() {
		return commitlog.ErrFuture
	}
	return nil
}

// compileSchemas compiles the schema of every tenant and of the IAM, and returns their number.
func compileSchemas(ctx context.Context, data *store.Store) (n int, err error) {
	// A negative MaxCost turns off the cache of decisions, because nothing is checked here.
	checker, err := check.New(check.Options{MaxCost: -1})
	if err != nil {
		return 0, err
	}
	defer checker.Close()
	// There is no cluster that could be asked for the time, so the time is that of the archive.
	loaded := loadedData{data, clock.NewManual(data.Time)}
	isCompiled := map[[sha256.Size]byte]bool{}
	const pageSize = 100
	after := ""
	for {
		tenants := data.TenantsAfter(after, pageSize)
		if len(tenants) == 0 {
			return n, nil
		}
		for _, t := range tenants {
			after = t.Name
			view, err := data.View(t.Name, 0)
			if err != nil {
				return n, err
			}
			text, _, hasSchema := view.Record(store.SchemaRecord)
			if !hasSchema {
				continue
			}
			switch digest := sha256.Sum256(text); {
			case t.Name == iam.Tenant:
				err = compileIAMSchema(view)
			case strings.HasPrefix(t.Name, "_"):
				// Skip the other tenants that belong to the server itself.
				continue
			case !isCompiled[digest]:
				isCompiled[digest] = true
				err = authz.NewReader(loaded, t.Name, checker, authz.Options{}).Refresh(ctx)
			}
			if err != nil {
				return n, fmt.Errorf("the schema of tenant %s does not compile: %w", t.Name, err)
			}
			n++
		}
	}
}

// compileIAMSchema compiles the schema that the catalogue in a view of the IAM's tenant generates.
func compileIAMSchema(view store.View) error {
	text, err := iam.GenerateSchema(view.Record)
	if err != nil {
		return err
	}
	return authz.CompileGenerated(view, text)
}
