package succession

import (
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// ExternalIP is the setting for an address that leads to a node through NAT.
const ExternalIP = "node-external-ip"

// Settings returns those of an old service that suit another machine. Addresses pass only to a machine
// that has the old one's address, and names never do.
func Settings(old layout.Settings, sameAddress bool) layout.Settings {
	kept := layout.Settings{}
	for key, value := range old {
		switch {
		case layout.ForJoining(key), key == "name", key == "node-name", key == "provider-id":
		case key == "advertise" || key == "node-ip" || key == ExternalIP:
			if sameAddress {
				kept[key] = value
			}
		case (key == "addr" || key == "local-addr") && !sameAddress && namesMachine(old.Get(key)):
			if _, port, _ := net.SplitHostPort(old.Get(key)); key == "addr" && port != "9876" {
				kept[key] = []string{":" + port}
			}
		default:
			kept[key] = value
		}
	}
	return kept
}

func namesMachine(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err == nil && host != "" && host != "localhost" && !ip.IsLoopback() && !ip.IsUnspecified()
}

// Files returns the keys of the settings that name a file which the service reads, and does not create.
func Files(s layout.Settings) []string {
	return slices.DeleteFunc(s.Keys(), func(key string) bool {
		reads := strings.HasSuffix(key, "-file") || slices.Contains([]string{"registry-config", "floating-ip-program", "shim", "dns"}, key)
		return !reads || !strings.HasPrefix(s.Get(key), "/")
	})
}

// Without removes a setting whose file is missing, and those that cannot work without it.
func Without(s layout.Settings, key string) (rest layout.Settings, removed []string) {
	prefix := key
	if family, _, _ := strings.Cut(key, "-"); family == "backup" || family == "oidc" {
		prefix = family + "-"
	}
	rest = maps.Clone(s)
	for _, other := range s.Keys() {
		if other == key || prefix != key && strings.HasPrefix(other, prefix) {
			delete(rest, other)
			removed = append(removed, other)
		}
	}
	return rest, removed
}
