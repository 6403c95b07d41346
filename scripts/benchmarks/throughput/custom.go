package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/crds"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
)

// gadgets are what the clients create: with a default, a keyed list and a CEL rule.
const (
	gadgetSpec = `,"spec":{"min":1,"max":3,"ports":[{"name":"http","port":80},{"name":"https","port":443}]}`
	gadgetCRD  = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.bench.example.com}
spec:
  group: bench.example.com
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: self.min <= self.max}]
            properties:
              min: {type: integer, minimum: 0}
              max: {type: integer}
              mode: {type: string, enum: [fast, safe], default: safe}
              ports:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
                items: {type: object, required: [name], properties: {name: {type: string}, port: {type: integer}}}
`
	customClients, customCreates = 64, 2000
	// restTime comes before memory is read. It also outlasts the 5 s in which kube-apiserver
	// delays creates of a new kind.
	restTime = 8 * time.Second
)

// runCustom measures memory with many CRDs, and creates of custom objects, beside kube-apiserver.
func (b *bench) runCustom() (err error) {
	set, err := crds.Read(b.crds)
	if err != nil {
		return err
	}
	withCRDs := fmt.Sprintf("with %d CRDs", len(set))
	if err := set.Add(strings.NewReader(gadgetCRD)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), wholeBound)
	defer cancel()
	ourDir, theirDir := filepath.Join(b.dir, "shepherd"), filepath.Join(b.dir, "kubernetes")
	key := filepath.Join(theirDir, "server.key")
	ours := &shipped{program: b.bin, extra: b.extra}
	theirs := &machinery{etcd: etcd{program: filepath.Join(b.kubernetes, "etcd")}, server: filepath.Join(b.kubernetes, "kube-apiserver"), extra: []string{
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--authorization-mode=Node,RBAC", "--service-cluster-ip-range=10.43.0.0/16",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file", key, "--service-account-signing-key-file", key,
	}}
	defer func() { err = errors.Join(err, ours.stop(), theirs.stop()) }()
	if err := errors.Join(os.MkdirAll(ourDir, 0o700), os.MkdirAll(theirDir, 0o700), ours.begin(ctx, ourDir), theirs.begin(ctx, theirDir)); err != nil {
		return err
	}
	both := &beside{sides: [2]side{{&service{url: ours.urls[1], tls: ours.tls}, &ours.processes}, {&service{url: theirs.url, tls: theirs.tls}, &theirs.processes}}}
	memory := func(when string) error {
		<-time.After(restTime)
		our, ourErr := ours.memory()
		their, theirErr := theirs.memory()
		if err := errors.Join(ourErr, theirErr); err != nil {
			return err
		}
		largest, apiserver := slices.Max(our), their[len(their)-1]
		fmt.Printf("| RSS %s, MB | %d | %d | %.2f | %d / %d |\n", when, largest, apiserver, float64(largest)/float64(apiserver), our, their)
		return nil
	}
	fmt.Println("Shepherd: three servers, accessed through a follower; RSS of the largest. Kubernetes: one kube-apiserver on three etcd members; RSS without etcd.")
	fmt.Println("\n| | Shepherd | kube-apiserver | ratio | all processes or rounds |\n|---|---|---|---|---|")
	if err := memory("idle"); err != nil {
		return err
	}
	for i, s := range both.sides {
		fmt.Fprintf(os.Stderr, "installing the CRDs, side %d of 2\n", i+1)
		s.apiVersion, s.kind, s.fields, s.collection = "bench.example.com/v1", "Gadget", gadgetSpec, "/apis/bench.example.com/v1/namespaces/default/gadgets"
		if err := errors.Join(set.Install(ctx, newClient(s.tls), s.url), s.connect(ctx, customClients)); err != nil {
			return err
		}
	}
	if err := memory(withCRDs); err != nil {
		return err
	}
	for range b.rounds {
		if err := both.take("creates", customCreates, func(i int) error { return both.sides[i].create(customClients, customCreates) }); err != nil {
			return err
		}
	}
	for _, m := range both.measures {
		our, their := stats.Median(m.rates[0]), stats.Median(m.rates[1])
		fmt.Printf("| creates a second, %d clients | %.0f | %.0f | %.1f | %s / %s |\n", customClients, our, their, our/their, short(m.rates[0]...), short(m.rates[1]...))
		our, their = stats.Median(m.cpu[0]), stats.Median(m.cpu[1])
		fmt.Printf("| CPU time of all servers per create, ms | %.2f | %.2f | %.2f | |\n", our, their, our/their)
	}
	return nil
}
