package service

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Variable is one of a container's environment.
type Variable struct{ Name, Value string }

// Variables tell a container where Services are, in the names that Kubernetes and
// Docker have given them: default/kubernetes always, and those of the container's
// own namespace if links is set.
func (st *State) Variables(namespace string, links bool) []Variable {
	var list []*Service
	for name, s := range st.services {
		if name == (Name{"default", "kubernetes"}) && (!links || namespace != name.Namespace) || links && name.Namespace == namespace {
			list = append(list, s)
		}
	}
	// A Service of the same name in the pod's namespace comes later, and wins.
	slices.SortFunc(list, func(a, b *Service) int {
		return cmp.Or(cmp.Compare(b2i(a.Namespace == namespace), b2i(b.Namespace == namespace)), strings.Compare(a.Name.Name, b.Name.Name))
	})
	var out []Variable
	for _, s := range list {
		out = append(out, s.variables()...)
	}
	return out
}

func (s *Service) variables() []Variable {
	ips := s.ClusterIPs()
	if len(s.Ports) == 0 || len(ips) == 0 {
		return nil
	}
	ip := ips[0].String()
	prefix := upper(s.Name.Name)
	out := []Variable{{prefix + "_SERVICE_HOST", ip}, {prefix + "_SERVICE_PORT", strconv.Itoa(int(s.Ports[0].Port))}}
	for _, p := range s.Ports {
		if p.Name != "" {
			out = append(out, Variable{prefix + "_SERVICE_PORT_" + upper(p.Name), strconv.Itoa(int(p.Port))})
		}
	}
	for i, p := range s.Ports {
		number, protocol := strconv.Itoa(int(p.Port)), map[uint8]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp", unix.IPPROTO_SCTP: "sctp"}[p.Protocol]
		address := protocol + "://" + net.JoinHostPort(ip, number)
		if i == 0 {
			out = append(out, Variable{prefix + "_PORT", address})
		}
		one := prefix + "_PORT_" + number + "_" + strings.ToUpper(protocol)
		out = append(out, Variable{one, address}, Variable{one + "_PROTO", protocol}, Variable{one + "_PORT", number}, Variable{one + "_ADDR", ip})
	}
	return out
}

func upper(name string) string { return strings.ToUpper(strings.ReplaceAll(name, "-", "_")) }
