// Package succession plans how a new machine takes the place of an old one: which one follows which,
// what it inherits, and which pods must be ready afterwards. It does no I/O.
package succession

import "slices"

// Machine is an old or a new one. Old machines have the names and addresses that the cluster knew.
type Machine struct {
	Name           string
	Addresses      []string
	Arch           string // "" if it is unknown
	Server, Worker bool
}

// Pair returns the name of each new machine's predecessor. It prefers the same name, then the same
// address, then the same roles and CPU. Among equals, the order of both lists decides.
func Pair(old, next []Machine) map[string]string {
	sameArch := func(a, b Machine) bool { return a.Arch == "" || a.Arch == b.Arch }
	sameRoles := func(a, b Machine) bool { return a.Server == b.Server && a.Worker == b.Worker }
	predecessors, taken := map[string]string{}, map[string]bool{}
	for _, fits := range []func(a, b Machine) bool{
		func(a, b Machine) bool { return a.Name == b.Name },
		func(a, b Machine) bool {
			return slices.ContainsFunc(a.Addresses, func(address string) bool { return slices.Contains(b.Addresses, address) })
		},
		func(a, b Machine) bool { return sameRoles(a, b) && sameArch(a, b) },
		func(a, b Machine) bool { return a.Worker && b.Worker && sameArch(a, b) },
		func(a, b Machine) bool { return a.Worker && b.Worker },
		func(a, b Machine) bool { return a.Server && b.Server },
	} {
		for _, b := range next {
			i := slices.IndexFunc(old, func(a Machine) bool { return !taken[a.Name] && fits(a, b) })
			if i >= 0 && predecessors[b.Name] == "" {
				predecessors[b.Name], taken[old[i].Name] = old[i].Name, true
			}
		}
	}
	return predecessors
}
