package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// podsOfEachPort has a pod behind each port of a Service, which come and go.
func podsOfEachPort(t *testing.T, p *clientProgram, client caller, s *corev1.Service) {
	now := func(pods map[string][]string) { // by the Service's port
		t.Helper()
		client.c.await(t, time.Minute, fmt.Sprintf("endpoints %q", pods), func(ctx context.Context) error {
			list, err := client.c.client.DiscoveryV1().EndpointSlices(p.namespace).List(ctx, metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=" + s.Name})
			if err != nil {
				return err
			}
			listed := map[string][]string{}
			for _, slice := range list.Items {
				for _, port := range slice.Ports {
					for _, e := range slice.Endpoints {
						listed[*port.Name] = append(listed[*port.Name], e.TargetRef.Name)
					}
				}
			}
			if !maps.EqualFunc(listed, pods, slices.Equal) {
				return fmt.Errorf("they are %q", listed)
			}
			return nil
		})
		for _, port := range s.Spec.Ports {
			client.reaches(t, tcp, fmt.Sprintf("%s:%d", s.Spec.ClusterIP, port.Port), pods[port.Name]...)
		}
	}
	now(nil)
	p.apply(t, webPod("port-one", "w1", "ports", ", ports: [{name: one, containerPort: 8080}]"))
	now(map[string][]string{"a": {"port-one"}})
	p.apply(t, webPod("port-two", "w2", "ports", ", ports: [{name: two, containerPort: 8080}]"))
	now(map[string][]string{"a": {"port-one"}, "b": {"port-two"}})
	p.run(t, "delete", "pod", "port-one", "--timeout=300s")
	now(map[string][]string{"b": {"port-two"}})
	p.run(t, "delete", "pod", "port-two", "--timeout=300s")
	now(nil)
}

// oneExternalAddress is asked for by two Services. The older one has it, and the other one is
// told, and gets it when it is free.
func oneExternalAddress(t *testing.T, p *clientProgram, desk caller, pods []string) {
	ip := desk.c.workers[0].IP
	ask := func(name, role string) {
		t.Helper()
		p.apply(t, fmt.Sprintf("apiVersion: v1\nkind: Service\nmetadata: {name: %s}\nspec: {selector: {role: %s}, externalIPs: [%s], ports: [{port: 8099, targetPort: 8080}]}\n", name, role, ip))
	}
	ask("older", "client")
	made := desk.c.service(t, p.namespace, "older").CreationTimestamp
	desk.reaches(t, tcp, ip+":8099", "client")
	desk.c.await(t, 2*time.Second, "another second, by which ages are told", func(context.Context) error {
		if time.Since(made.Time) < time.Second {
			return errors.New("it is the same one")
		}
		return nil
	})
	ask("a-younger", "back")
	desk.c.await(t, time.Minute, "an event of the younger one", func(ctx context.Context) error {
		list, err := desk.c.client.CoreV1().Events(p.namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.name=a-younger,reason=ExternalIPInUse"})
		if err == nil && (len(list.Items) == 0 || !strings.HasSuffix(list.Items[0].Message, "port 8099/TCP there belongs to service "+p.namespace+"/older")) {
			err = fmt.Errorf("events %+v", list.Items)
		}
		return err
	})
	desk.reaches(t, tcp, ip+":8099", "client")
	p.run(t, "delete", "service", "older")
	desk.reaches(t, tcp, ip+":8099", pods...)
}
