package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/api/native"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/testing/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// BenchmarkTenants compares checks that are spread over 1,600 tenants with checks that are spread over
// 200. All tenants have the same schema of 16 KB. Each iteration measures both cases.
//
//	go test -run '^$' -bench Tenants -cpu 2 -benchtime 20x ./bench
func BenchmarkTenants(b *testing.B) {
	const few, many, callers, questions = 200, 1600, 64, 20_000
	service := service(b, 0)
	install(b, service, many)
	server, listener := guard.New(guard.Config{Log: quiet}), testserver.Listen(b)
	native.Register(server, native.Config{Service: service})
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(func() { _ = server.Shutdown(context.Background()) })
	c, err := client.Dial(client.Config{Addrs: []string{listener.Addr().String()}, Merge: client.MergeNever})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	turn := func(tenants int) float64 {
		begun := time.Now()
		var all sync.WaitGroup
		for k := range callers {
			all.Go(func() {
				draw := rand.New(rand.NewPCG(1, uint64(k)))
				for range questions / callers {
					a, err := c.Check(b.Context(), client.CheckRequest{
						Tenant: fmt.Sprint("t", draw.IntN(tenants)), Object: tuple.Object{Type: "folder9", ID: "a"},
						Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"},
					})
					if err != nil || a.Decision != client.Allowed {
						b.Error(a, err)
						return
					}
				}
			})
		}
		all.Wait()
		return questions / time.Since(begun).Seconds()
	}
	turn(many)
	var ofFew, ofMany []float64
	for b.Loop() {
		ofFew, ofMany = append(ofFew, turn(few)), append(ofMany, turn(many))
	}
	b.ReportMetric(median(ofFew), "few-checks/s")
	b.ReportMetric(median(ofMany), "many-checks/s")
	b.ReportMetric(medianRatio(ofMany, ofFew), "ratio")
}

// install creates tenants with the same schema and a few tuples each.
func install(b *testing.B, service *authz.Service, tenants int) {
	var schema strings.Builder
	schema.WriteString("definition user {}\ndefinition group { relation member: user | group#member }\ndefinition folder0 {}\n")
	for i := 1; schema.Len() < 16<<10; i++ {
		fmt.Fprintf(&schema, "definition folder%d {\n\trelation parent: folder%d\n\trelation viewer: user | group#member\n"+
			"\tpermission view = viewer + parent->view\n}\n", i, i-1)
	}
	var updates []authz.Update
	for _, text := range []string{"folder9:a#parent@folder8:a", "folder8:a#viewer@group:a#member", "group:a#member@group:b#member", "group:b#member@user:ann"} {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			b.Fatal(err)
		}
		updates = append(updates, authz.Update{Op: authz.Touch, Tuple: t})
	}
	var all sync.WaitGroup
	for k := range 16 {
		all.Go(func() {
			for i := k; i < tenants; i += 16 {
				name, by := fmt.Sprint("t", i), authz.Caller{}
				_, err := service.CreateTenant(b.Context(), by, name)
				if err == nil {
					_, _, err = service.WriteSchema(b.Context(), by, authz.WriteSchemaRequest{Tenant: name, Source: schema.String()})
				}
				if err == nil {
					_, err = service.Write(b.Context(), by, authz.WriteRequest{Tenant: name, Updates: updates})
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}
