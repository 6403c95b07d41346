// Flux reconciles a file of manifests once, as Flux's kustomize-controller does with `force: true`.
// It prints what happened to each object. TestFlux in cmd/shepherd runs it.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/normalize"
	"github.com/fluxcd/pkg/ssa/utils"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const controller = "kustomize-controller"

// cleanup has the values that kustomize-controller uses. A manager's name is a prefix.
var cleanup = ssa.ApplyCleanupOptions{
	Annotations: []string{corev1.LastAppliedConfigAnnotation, "kustomize.toolkit.fluxcd.io/checksum", "fluxcd.io/sync-checksum"},
	Labels:      []string{"fluxcd.io/sync-gc-mark"},
	Exclusions:  map[string]string{"kustomize.toolkit.fluxcd.io/ssa": "merge"},
	FieldManagers: []ssa.FieldManager{
		{Name: "kubectl", OperationType: metav1.ManagedFieldsOperationApply},
		{Name: "kubectl", OperationType: metav1.ManagedFieldsOperationUpdate},
		{Name: "before-first-apply", OperationType: metav1.ManagedFieldsOperationUpdate},
		{Name: controller, OperationType: metav1.ManagedFieldsOperationUpdate},
	},
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: flux KUBECONFIG MANIFESTS")
	}
	if err := reconcile(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func reconcile(kubeconfig, file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	objects, err := utils.ReadObjects(bytes.NewReader(text))
	if err != nil {
		return err
	}
	if err := normalize.UnstructuredList(objects); err != nil {
		return err
	}
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	config.QPS = -1
	c, err := client.New(config, client.Options{})
	if err != nil {
		return err
	}
	manager := ssa.NewResourceManager(c, nil, ssa.Owner{Field: controller, Group: "kustomize.toolkit.fluxcd.io"})
	manager.SetOwnerLabels(objects, "app", "flux-system")
	options := ssa.DefaultApplyOptions()
	options.Force, options.Cleanup = true, cleanup
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	changes, err := manager.ApplyAll(ctx, objects, options)
	if err != nil {
		return err
	}
	_, err = fmt.Println(changes)
	return err
}
