package service

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestSourceRangesOfAnOutsideBalancer(t *testing.T) {
	s := &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: "10.43.0.7", LoadBalancerSourceRanges: []string{"192.0.2.0/24"}}}
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "10.0.0.9", IPMode: new(corev1.LoadBalancerIPModeProxy)}, {Hostname: "lb.test"}}
	for kind, want := range map[corev1.ServiceType]string{
		corev1.ServiceTypeLoadBalancer: "[192.0.2.0/24] [10.0.0.9/32]",
		corev1.ServiceTypeNodePort:     "[] []", // the ranges may be left over from a change of type
	} {
		s.Spec.Type = kind
		reduced := Reduce(s, false)
		if got := fmt.Sprint(reduced.Callers, reduced.BalancerSources); got != want {
			t.Errorf("%s: got %s, want %s", kind, got, want)
		}
	}
}
