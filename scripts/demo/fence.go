package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// databaseManifest is a fenced program that writes to a directory which all workers share.
const databaseManifest = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
      annotations: {shepherd.io/fence-after: 4s}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: demo/web:1, args: [-write, /data/log], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, hostPath: {path: %s}}]
`

// data is the directory that the database writes to.
func (d *demo) data() string { return filepath.Join(d.dir, "shared") }

// startDatabase starts it on any worker but that one.
func (d *demo) startDatabase(ctx context.Context, not *daemons.Host) error {
	if err := errors.Join(os.Mkdir(d.data(), 0o700), os.Chmod(d.data(), 0o777)); err != nil { // the program is not root
		return err
	}
	manifest := filepath.Join(d.dir, "db.yaml")
	if err := os.WriteFile(manifest, fmt.Appendf(nil, databaseManifest, d.data()), 0o600); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"cordon", not.Name}, {"apply", "-f", manifest}, {"rollout", "status", "statefulset/db", "--timeout=5m"}, {"uncordon", not.Name},
	} {
		out, err := d.sheepctl(ctx, args...)
		if err != nil {
			return err
		}
		show(out)
	}
	return nil
}

// databaseMoves waits until the database writes again, on another worker than the one that
// was lost at that time.
func (d *demo) databaseMoves(ctx context.Context, lost *daemons.Host, since time.Time) error {
	var runs int
	if err := until(ctx, 60*time.Second, "the database writes on the other worker", func(ctx context.Context) (bool, error) {
		pod, err := d.client.CoreV1().Pods("default").Get(ctx, "db-0", metav1.GetOptions{})
		if err != nil || pod.Spec.NodeName == "" || pod.Spec.NodeName == lost.Name {
			return false, err
		}
		runs, err = daemons.Writers(filepath.Join(d.data(), "log"))
		return runs > 1, err
	}); err != nil {
		return err
	}
	d.results.add("fenced database of the lost worker writes again", "%d ms", time.Since(since).Milliseconds())
	d.results.add("its runs, and how many overlapped", "%d, 0", runs)
	return nil
}
