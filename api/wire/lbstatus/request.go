package lbstatus

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// annotationChangedRequest has the value to which a client has changed one of laterAnnotations.
const annotationChangedRequest = "shepherd.io/requested-addresses"

// laterAnnotations are those of kube-vip and Cilium. They had no effect up to v0.11.0, so a Service may have had one
// for long, and its clients may depend on another address.
var laterAnnotations = []string{"kube-vip.io/loadbalancerIPs", "lbipam.cilium.io/ips", "io.cilium/lb-ipam-ips"}

// Request is what a Service's annotation for another load balancer asks for.
type Request struct {
	// Addresses has one address, or one of each family. They may be malformed.
	Addresses []string
	// Moves says that the Service gives up an address that it already has.
	Moves bool
}

// RequestOf reads the annotations of MetalLB, kube-vip and Cilium, in that order.
func RequestOf(s *corev1.Service) Request {
	if text := cmp.Or(s.Annotations["metallb.io/loadBalancerIPs"], s.Annotations["metallb.universe.tf/loadBalancerIPs"]); text != "" {
		return Request{Addresses: splitAddresses(text), Moves: true}
	}
	text := laterRequest(s)
	asksForDHCP := func(address string) bool { // as kube-vip reads 0.0.0.0; any address will do
		ip, err := netip.ParseAddr(address)
		return err == nil && ip.IsUnspecified()
	}
	return Request{Addresses: slices.DeleteFunc(splitAddresses(text), asksForDHCP), Moves: s.Annotations[annotationChangedRequest] == text}
}

// MarkChangedRequest records in an updated Service that the client has just asked for other addresses.
func MarkChangedRequest(updated, old *corev1.Service) {
	switch text := laterRequest(updated); {
	case text == "":
		delete(updated.Annotations, annotationChangedRequest)
	case text != laterRequest(old) || text == old.Annotations[annotationChangedRequest]:
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, annotationChangedRequest, text)
	}
}

func laterRequest(s *corev1.Service) string {
	for _, name := range laterAnnotations {
		if text := s.Annotations[name]; text != "" {
			return text
		}
	}
	return ""
}

func splitAddresses(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }
