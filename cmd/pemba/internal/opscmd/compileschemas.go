package opscmd

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/store"
)

// A loadedData presents a store that was loaded from an archive as an authz.Node, so that an
// authz.Service can read it. It implements only the methods of authz.Source.
type loadedData struct {
	// Node is nil. It only supplies the remaining methods, which panic if they are called.
	authz.Node
	store *store.Store
}

func (d loadedData) Store() *store.Store { return d.store }

func (d loadedData) Ready() bool { return true }

func (d loadedData) LastContact() time.Duration { return 0 }

func (d loadedData) Wait(context.Context, uint64) error { return nil }

func (d loadedData) CheckAhead(context.Context, uint64) error { return nil }

func (d loadedData) ReadIndex(context.Context) (uint64, error) { return d.store.Revision(), nil }

// compileSchemas compiles the schema of every tenant and of the IAM, and returns their number.
func compileSchemas(ctx context.Context, data *store.Store) (n int, err error) {
	// A negative MaxCost turns off the cache of decisions, because nothing is checked here.
	checker, err := check.New(check.Options{MaxCost: -1})
	if err != nil {
		return 0, err
	}
	defer checker.Close()
	// There is no cluster that could be asked for the time, so the time is that of the archive.
	service := authz.New(loadedData{store: data}, checker, authz.Options{Now: data.Time})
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
			if _, _, hasSchema := view.Record(store.SchemaRecord); !hasSchema {
				continue
			}
			switch {
			case t.Name == iam.Tenant:
				err = iam.New(iam.Config{Service: service, Log: slog.New(slog.DiscardHandler)}).CompileSchema(ctx)
			case strings.HasPrefix(t.Name, "_"):
				// Skip the other tenants that belong to the server itself.
				continue
			default:
				_, err = service.Evaluator(ctx, t.Name, authz.ModelSelector{}, authz.Consistency{})
			}
			if err != nil {
				return n, fmt.Errorf("the schema of tenant %s does not compile: %w", t.Name, err)
			}
			n++
		}
	}
}
