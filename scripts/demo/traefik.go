package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// startTraefik runs it as its chart does: in pods, with a service account, and with its default timing.
func (d *demo) startTraefik(ctx context.Context) error {
	if d.traefik == "" {
		fmt.Println("   no Traefik here: skipping it")
		return nil
	}
	text := fmt.Sprintf(traefikManifest, d.traefik, loaderDir())
	manifest := filepath.Join(d.dir, "traefik.yaml")
	if err := os.WriteFile(manifest, []byte(text), 0o600); err != nil {
		return err
	}
	for _, args := range [][]string{{"apply", "-f", manifest}, {"rollout", "status", "daemonset/traefik", "--timeout=120s"}} {
		if _, err := d.sheepctl(ctx, args...); err != nil {
			return err
		}
	}
	pods, err := d.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=traefik"})
	if err != nil {
		return err
	}
	d.traefikAt = map[string]string{}
	for _, pod := range pods.Items {
		url := "http://" + pod.Status.PodIP + ":8000/"
		d.traefikAt[pod.Spec.NodeName] = url
		if err := d.answers(ctx, d.workers[0].Machine, "through Traefik on "+pod.Spec.NodeName, url); err != nil {
			logs, _ := d.sheepctl(ctx, "logs", "--tail=20", pod.Name) // only to explain err
			return fmt.Errorf("%w\n%s", err, logs)
		}
	}
	return nil
}

// loaderDir is /lib64 on machines that have it.
func loaderDir() string {
	if _, err := os.Stat("/lib64"); err != nil {
		return "/lib"
	}
	return "/lib64"
}

// traefikManifest runs the machine's program with its dynamic loader, and routes everything to the Service web.
const traefikManifest = `apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik}
rules:
- {apiGroups: [""], resources: [services, secrets, nodes, configmaps, namespaces], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses, ingressclasses], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik, namespace: default}]
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: traefik
  rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app: traefik}}
  template:
    metadata:
      labels: {app: traefik}
    spec:
      serviceAccountName: traefik
      containers:
      - name: traefik
        image: demo/web:1
        command: [/traefik, "--entrypoints.web.address=:8000", --providers.kubernetesingress, --global.checknewversion=false, --global.sendanonymoususage=false]
        volumeMounts:
        - {name: program, mountPath: /traefik, readOnly: true}
        - {name: lib, mountPath: /lib, readOnly: true}
        - {name: loader, mountPath: /lib64, readOnly: true}
      volumes:
      - {name: program, hostPath: {path: %q, type: File}}
      - {name: lib, hostPath: {path: /lib}}
      - {name: loader, hostPath: {path: %s}}
`
