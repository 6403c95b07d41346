package main

import (
	"context"
	"encoding/json"
	"errors"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// startPod fetches what the pod's volumes need and reports it Running.
func (n *node) startPod(pod *corev1.Pod, ip string) {
	n.wg.Go(func() {
		n.starting <- struct{}{}
		defer func() { <-n.starting }()
		n.must(func(ctx context.Context) error { return n.mount(ctx, pod) })
		n.must(func(ctx context.Context) error { return n.reportRunning(ctx, pod, ip) })
		if n.complete.Load() {
			n.writeEvents(pod)
		}
	})
}

func (n *node) mount(ctx context.Context, pod *corev1.Pod) (err error) {
	if len(pod.Spec.Volumes) != 1 || pod.Spec.Volumes[0].Projected == nil {
		return errors.New("pod " + pod.Name + " has no service account volume")
	}
	for _, source := range pod.Spec.Volumes[0].Projected.Sources {
		switch {
		case source.ServiceAccountToken != nil:
			_, err = n.client.CoreV1().ServiceAccounts(namespace).CreateToken(ctx, pod.Spec.ServiceAccountName, &authenticationv1.TokenRequest{
				Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: source.ServiceAccountToken.ExpirationSeconds,
					BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID}},
			}, metav1.CreateOptions{})
		case source.ConfigMap != nil:
			n.configMaps.Store(source.ConfigMap.Name, true)
			_, err = n.client.CoreV1().ConfigMaps(namespace).Get(ctx, source.ConfigMap.Name, metav1.GetOptions{})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// refreshVolumes reads each object once for all pods of the node, as the agent does.
func (n *node) refreshVolumes(ctx context.Context) error {
	for name := range n.configMaps.Range {
		if _, err := n.client.CoreV1().ConfigMaps(namespace).Get(ctx, name.(string), metav1.GetOptions{}); err != nil {
			return err
		}
	}
	return nil
}

func (n *node) reportRunning(ctx context.Context, pod *corev1.Pod, ip string) error {
	now, container := metav1.Now(), pod.Spec.Containers[0]
	status := corev1.PodStatus{
		Phase: corev1.PodRunning, StartTime: &now, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}, HostIP: n.address,
		ContainerStatuses: []corev1.ContainerStatus{{Name: container.Name, Image: container.Image, Ready: true, Started: new(true),
			ContainerID: "simulated://" + string(pod.UID), State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: now}}}},
	}
	for _, kind := range []corev1.PodConditionType{corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady} {
		status.Conditions = append(status.Conditions, corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: now})
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": pod.UID}, "status": status})
	if err == nil {
		_, err = n.client.CoreV1().Pods(namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	}
	return err
}

func (n *node) writeEvents(pod *corev1.Pod) {
	for _, reason := range []string{"Pulled", "Created", "Started"} {
		n.must(func(ctx context.Context) error {
			now := metav1.Now()
			_, err := n.client.CoreV1().Events(namespace).Create(ctx, &corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{GenerateName: pod.Name + "-"},
				InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: namespace, Name: pod.Name, UID: pod.UID},
				Source:         corev1.EventSource{Component: "kubelet", Host: n.name},
				Type:           corev1.EventTypeNormal, Reason: reason, Message: reason + " container web", Count: 1, FirstTimestamp: now, LastTimestamp: now,
			}, metav1.CreateOptions{})
			return err
		})
	}
}
