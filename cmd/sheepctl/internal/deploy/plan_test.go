package deploy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// fleetOf returns inspected machines, from words such as "a:SA b:a". A capital letter is a running server or
// agent, and a small one is listed but missing. The machines have no output and no SSH, so a plan cannot use them.
func fleetOf(words string) (hosts fleet) {

	for i, word := range strings.Fields(words) {
		name, roles, _ := strings.Cut(word, ":")
		h := &host{label: name, hostname: name, address: fmt.Sprint("10.0.0.", i+1), arch: "amd64"}
		h.wanted, h.services = map[layout.Role]layout.Settings{}, map[layout.Role]*service{}
		for role, letter := range map[layout.Role]string{layout.Server: "S", layout.Agent: "A"} {
			s := &service{host: h, role: role}
			h.services[role] = s
			if strings.Contains(strings.ToUpper(roles), letter) {
				h.wanted[role] = layout.Settings{}
			}
			if strings.Contains(roles, letter) {
				s.running = "sum"
				s.joined = membership{ClusterID: "cluster", ID: name}
			}
		}
		hosts = append(hosts, h)
	}
	return hosts
}

// statusOf returns a cluster's status, from words such as "a* b c-". The star leads, and the minus is down.
func statusOf(words string) (status wire.ClusterStatus) {
	for word := range strings.FieldsSeq(words) {
		name := strings.TrimRight(word, "*-")
		m := wire.Member{Name: name, ID: name, Address: name + ":9876", Healthy: !strings.HasSuffix(word, "-")}
		status.Members = append(status.Members, m)
		if strings.HasSuffix(word, "*") {
			status.Leader = name
		}
	}
	return status
}

// nodesOf returns nodes, from words such as "a b-". The minus is down.
func nodesOf(words string) (nodes []corev1.Node) {
	for _, m := range statusOf(words).Members {
		ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}
		if m.Healthy {
			ready.Status = corev1.ConditionTrue
		}
		nodes = append(nodes, corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: m.Name},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}},
		})
	}
	return nodes
}

// checkPlan compares each line, and then the error, with a pattern in which "..." is any text.
func checkPlan(t *testing.T, p plan, err error, want []string) {
	t.Helper()
	var got []string
	for _, line := range p {
		got = append(got, map[lineKind]string{outageLine: "outage: ", costLine: "cost: "}[line.kind]+line.text)
	}
	if err != nil {
		got = append(got, "error: "+err.Error())
	}
	matches := func(line, pattern string) bool {
		return regexp.MustCompile(`(?s)^` + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\.\.\.`, ".*") + `$`).MatchString(line)
	}
	if !slices.EqualFunc(got, want, matches) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// volumeOn returns a volume of the local class, whose claim is in the namespace n.
func volumeOn(node, claim string) corev1.PersistentVolume {
	v := corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-" + claim}}
	v.Spec.NodeAffinity = resource.OnNode(node)
	v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "n", Name: claim}
	v.Spec.Local = &corev1.LocalVolumeSource{Path: v.Name}
	return v
}

// inspected returns the machines of a spec. servers and agents name those that have joined, a letter each.
func inspected(t *testing.T, s Spec, servers, agents string) []*host {
	t.Helper()
	hosts, err := s.hosts()
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range hosts {
		h.services = map[layout.Role]*service{}
		for role, joined := range map[layout.Role]string{layout.Server: servers, layout.Agent: agents} {
			s := &service{host: h, role: role}
			if letter := h.host[:1]; strings.Contains(joined, letter) {
				s.joined.ClusterID, s.joined.ID = "cluster", letter
			}
			h.services[role] = s
		}
	}
	return hosts
}

// roles prints the servers, a slash, and the workers.
func roles(hosts []*host) string {
	names := map[layout.Role]string{}
	for _, h := range hosts {
		for role := range h.wanted {
			names[role] += h.host
		}
	}
	return names[layout.Server] + "/" + names[layout.Agent]
}
