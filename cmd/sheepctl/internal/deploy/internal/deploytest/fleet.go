// Package deploytest has the machines, objects and API that the tests of the commands share. No program links it.
package deploytest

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
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// FleetOf returns inspected machines, from words such as "a:SA b:a". A capital letter is a running server or
// agent, and a small one is listed but missing. The machines have no output and no SSH, so a plan cannot use them.
func FleetOf(words string) (hosts machine.Fleet) {
	for i, word := range strings.Fields(words) {
		name, roles, _ := strings.Cut(word, ":")
		h := &machine.Host{Label: name, Hostname: name, Address: fmt.Sprint("10.0.0.", i+1), Arch: "amd64"}
		h.Wanted, h.Services = map[layout.Role]layout.Settings{}, map[layout.Role]*machine.Service{}
		for role, letter := range map[layout.Role]string{layout.Server: "S", layout.Agent: "A"} {
			s := &machine.Service{Host: h, Role: role}
			h.Services[role] = s
			if strings.Contains(strings.ToUpper(roles), letter) {
				h.Wanted[role] = layout.Settings{}
			}
			if strings.Contains(roles, letter) {
				s.Running = "sum"
				s.Joined = machine.Membership{ClusterID: "cluster", ID: name}
			}
		}
		hosts = append(hosts, h)
	}
	return hosts
}

// StatusOf returns a cluster's status, from words such as "a* b c-". The star leads, and the minus is down.
func StatusOf(words string) (status wire.ClusterStatus) {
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

// NodesOf returns nodes, from words such as "a b-". The minus is down.
func NodesOf(words string) (nodes []corev1.Node) {
	for _, m := range StatusOf(words).Members {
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

// CheckPlan compares each line, and then the error, with a pattern in which "..." is any text.
func CheckPlan(t *testing.T, p dialogue.Plan, err error, want []string) {
	t.Helper()
	var got []string
	for _, line := range p {
		got = append(got, map[dialogue.LineKind]string{dialogue.OutageLine: "outage: ", dialogue.CostLine: "cost: "}[line.Kind]+line.Text)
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

// VolumeOn returns a volume of the local class, whose claim is in the namespace n.
func VolumeOn(node, claim string) corev1.PersistentVolume {
	v := corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-" + claim}}
	v.Spec.NodeAffinity = resource.OnNode(node)
	v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "n", Name: claim}
	v.Spec.Local = &corev1.LocalVolumeSource{Path: v.Name}
	return v
}

// Inspected returns the machines of a spec. servers and agents name those that have joined, a letter each.
func Inspected(t *testing.T, s clusterfile.Spec, servers, agents string) []*machine.Host {
	t.Helper()
	hosts, err := s.ListedHosts()
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range hosts {
		h.Services = map[layout.Role]*machine.Service{}
		for role, joined := range map[layout.Role]string{layout.Server: servers, layout.Agent: agents} {
			s := &machine.Service{Host: h, Role: role}
			if letter := h.Destination[:1]; strings.Contains(joined, letter) {
				s.Joined.ClusterID, s.Joined.ID = "cluster", letter
			}
			h.Services[role] = s
		}
	}
	return hosts
}

// Roles prints the servers, a slash, and the workers.
func Roles(hosts []*machine.Host) string {
	names := map[layout.Role]string{}
	for _, h := range hosts {
		for role := range h.Wanted {
			names[role] += h.Destination
		}
	}
	return names[layout.Server] + "/" + names[layout.Agent]
}
