package loadbalancer

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestVIPsOfBothFamiliesHaveOneOwner(t *testing.T) {
	dual := func(text string, policy corev1.IPFamilyPolicy) []*balancer {
		first := parseBalancer(text, 0)
		first.service.Spec.IPFamilies, first.service.Spec.IPFamilyPolicy = []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}, &policy
		second := *first
		second.family, second.able = corev1.IPv6Protocol, map[string]bool{"w2": true}
		return []*balancer{first, &second}
	}
	for _, c := range []struct {
		service, pool string
		policy        corev1.IPFamilyPolicy
		want, problem string
	}{
		{"a 80 ready=w1,w2", "2001:db8::/120,192.0.2.5", corev1.IPFamilyPolicyRequireDualStack, "192.0.2.5 w2 2001:db8::1 w2", ""},
		{"a 80 ready=w1,w2 has=192.0.2.5 on=w1 asks=2001:db8::9", "2001:db8::/64", corev1.IPFamilyPolicyRequireDualStack, "192.0.2.5 w2 2001:db8::9 w2", ""},
		{"a 80 ready=w1,w2", "192.0.2.5", corev1.IPFamilyPolicyPreferDualStack, "192.0.2.5 w1 invalid IP ", ""},
		{"a 80 ready=w1,w2", "192.0.2.5", corev1.IPFamilyPolicyRequireDualStack, "192.0.2.5 w1 invalid IP ", "has no IPv6 addresses"},
	} {
		all := dual(c.service, c.policy)
		assignAddresses(all, ranges(t, c.pool), nil)
		assignOwners(all, map[string]bool{"w1": true, "w2": true})
		got, problem := fmt.Sprintf("%v %s %v %s", all[0].ip, all[0].owner, all[1].ip, all[1].owner), all[0].problem+all[1].problem
		if got != c.want || !strings.Contains(problem, c.problem) || (problem == "") != (c.problem == "") {
			t.Errorf("%s from %s: %s, %q", c.service, c.pool, got, problem)
		}
	}
}
