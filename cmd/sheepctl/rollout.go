package main

import (
	"fmt"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
)

// explainRollbacks makes `rollout status` say why a release was rolled back. kubectl would name the progress deadline.
var explainRollbacks = sync.OnceFunc(func() {
	viewerOf := polymorphichelpers.StatusViewerFn
	polymorphichelpers.StatusViewerFn = func(mapping *meta.RESTMapping) (polymorphichelpers.StatusViewer, error) {
		viewer, err := viewerOf(mapping)
		if ofDeployments, ok := viewer.(*polymorphichelpers.DeploymentStatusViewer); ok {
			return rollbackViewer{ofDeployments}, err
		}
		return viewer, err
	}
})

type rollbackViewer struct {
	polymorphichelpers.StatusViewer
}

func (v rollbackViewer) Status(obj runtime.Unstructured, revision int64) (string, bool, error) {
	status, done, err := v.StatusViewer.Status(obj, revision)
	var d appsv1.Deployment
	if err == nil || runtime.DefaultUnstructuredConverter.FromUnstructured(obj.UnstructuredContent(), &d) != nil {
		return status, done, err
	}
	if revision > 0 && d.Annotations["deployment.kubernetes.io/revision"] != fmt.Sprint(revision) {
		return status, done, err // the error is about the revision
	}
	for _, c := range d.Status.Conditions {
		if c.Type == trial.ConditionStalled && c.Status == corev1.ConditionTrue {
			err = fmt.Errorf("deployment %[1]q was rolled back: %[2]s\n"+
				"For the output of its pods, run: sheepctl postmortem deployment/%[1]s -n %[3]s", d.Name, c.Message, d.Namespace)
		}
	}
	return status, done, err
}
