package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const tenantConfigMaps = "/api/v1/namespaces/tenant/configmaps"

// measureTenant prints the latency of an administrator's writes: alone, beside a tenant that updates
// one ConfigMap in a loop, and when the tenant also watches it many times.
func (b *bench) measureTenant(ctx context.Context, c *cluster) error {
	tenant, err := newTenant(ctx, c)
	if err != nil {
		return err
	}
	if err := c.limit(b.percent); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel(nil)
	var updates, received atomic.Int64
	var alone float64
	row := func(name string) error {
		updates.Store(0)
		received.Store(0)
		began := time.Now()
		l, err := c.admin.probe(ctx)
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if alone == 0 {
			alone = l.percentile(50)
		}
		seconds := time.Since(began).Seconds()
		fmt.Printf("| %s | %v | %.1f | %.0f | %.1f |\n", name, l, l.percentile(50)/alone, float64(updates.Load())/seconds, float64(received.Load())/seconds/1e6)
		return nil
	}
	fmt.Println("| beside | administrator's write, p50 / p90, ms | slowdown | tenant's updates/s | its events, MB/s |\n|---|---|---|---|---|")
	if err := row("nothing"); err != nil {
		return err
	}
	var paused sync.Mutex
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			paused.Lock()
			_, err := tenant[0].do(ctx, http.MethodPut, tenantConfigMaps+"/hot", fmt.Sprintf(`{"metadata":{"name":"hot"},"data":{"n":"%d"}}`, i))
			paused.Unlock()
			if err != nil {
				cancel(err)
			}
			updates.Add(1)
		}
	})
	if err := row("a hot loop"); err != nil {
		return err
	}
	paused.Lock()
	for i := 0; i < b.watches && ctx.Err() == nil; i++ {
		events, err := tenant[i%numServers].open(ctx, http.MethodGet, tenantConfigMaps+"?watch=true", "")
		if err != nil {
			cancel(err)
			break
		}
		running.Go(func() {
			defer events.Close()
			_, err := io.Copy(counter{&received}, events)
			cancel(errors.Join(errors.New("a watch of the tenant ended"), err))
		})
	}
	paused.Unlock()
	harness.Sleep(ctx, 2*time.Second)
	return row(fmt.Sprintf("a hot loop and %d watches", b.watches))
}

// newTenant makes a namespace, and returns a client of each server, for a service account that may edit it.
func newTenant(ctx context.Context, c *cluster) (clients []*client, err error) {
	var response []byte
	for _, post := range [][2]string{
		{"/api/v1/namespaces", `{"metadata":{"name":"tenant"}}`},
		{tenantConfigMaps, `{"metadata":{"name":"hot"}}`},
		{"/apis/rbac.authorization.k8s.io/v1/namespaces/tenant/rolebindings", `{"metadata":{"name":"app"},
			"roleRef":{"kind":"ClusterRole","name":"edit"},"subjects":[{"kind":"ServiceAccount","name":"app","namespace":"tenant"}]}`},
		{"/api/v1/namespaces/tenant/serviceaccounts", `{"metadata":{"name":"app"}}`},
		{"/api/v1/namespaces/tenant/serviceaccounts/app/token", `{}`},
	} {
		if response, err = c.admin.do(ctx, http.MethodPost, post[0], post[1]); err != nil {
			return nil, err
		}
	}
	var issued struct{ Status struct{ Token string } }
	if err := json.Unmarshal(response, &issued); err != nil {
		return nil, err
	}
	anonymous := c.tls.Clone()
	anonymous.Certificates, anonymous.GetClientCertificate = nil, nil
	for _, s := range c.Servers {
		one := newClient(s.Address, anonymous, false)
		one.token = issued.Status.Token
		if err := daemons.Poll(ctx, func() error { _, err := one.do(ctx, http.MethodGet, tenantConfigMaps, ""); return err }); err != nil {
			return nil, err
		}
		clients = append(clients, one)
	}
	return clients, nil
}

// counter counts the bytes that are written to it.
type counter struct{ bytes *atomic.Int64 }

func (c counter) Write(p []byte) (int, error) {
	c.bytes.Add(int64(len(p)))
	return len(p), nil
}
