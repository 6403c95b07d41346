package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// releaseBadBuild has an application of its own, which it removes again, so that the later steps find only web.
func (d *demo) releaseBadBuild(ctx context.Context) error {
	if err := d.sheepctlEach(ctx,
		"create deployment shop --image=demo/web:1",
		"annotate deployment shop shepherd.io/auto-rollback=true",
		"expose deployment shop --port=80 --target-port=8080",
		"create ingress shop --class=shepherd --default-backend=shop:80",
	); err != nil {
		return err
	}
	site := route{name: "shop", from: d.desk}
	if err := until(ctx, 20*time.Second, "a response of the site", func(ctx context.Context) (bool, error) {
		in, err := d.client.NetworkingV1().Ingresses("default").Get(ctx, "shop", metav1.GetOptions{})
		if err != nil || len(in.Status.LoadBalancer.Ingress) == 0 {
			return false, err
		}
		site.url = "http://" + in.Status.LoadBalancer.Ingress[0].IP + "/"
		_, err = d.desk.Get(ctx, site.url)
		return err == nil, err
	}); err != nil {
		return err
	}

	visitors := startRequests(ctx, []route{site})
	defer visitors.stop()
	began := time.Now()
	const badBuild = `patch deployment shop -p {"spec":{"template":{"spec":{"containers":[{"name":"web","args":["-fault=fail"]}]}}}}`
	if err := d.sheepctlEach(ctx, badBuild); err != nil {
		return err
	}
	_, err := d.sheepctl(ctx, "rollout", "status", "deployment/shop", "--timeout=2m")
	_, verdict, rolledBack := strings.Cut(fmt.Sprint(err), "error: ")
	if !rolledBack || !strings.Contains(verdict, "was rolled back") {
		return errors.Join(errors.New("the bad build was not rolled back"), err)
	}
	took := time.Since(began)
	show(verdict)
	visitors.stop()
	d.results.add("bad release to its rollback", "%d ms, %d failed requests", took.Milliseconds(), len(visitors.failed))
	return d.sheepctlEach(ctx, "delete ingress,service,deployment shop")
}

// sheepctlEach runs commands whose arguments have no spaces, and shows their output.
func (d *demo) sheepctlEach(ctx context.Context, commands ...string) error {
	for _, command := range commands {
		out, err := d.sheepctl(ctx, strings.Fields(command)...)
		if err != nil {
			return err
		}
		show(out)
	}
	return nil
}
