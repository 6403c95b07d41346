package machine

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// Merged lets later layers win.
func Merged(layers ...layout.Settings) layout.Settings {
	all := layout.Settings{}
	for _, layer := range layers {
		maps.Copy(all, layer)
	}
	return all
}

func Differs(a, b layout.Settings, key string) bool {
	return setting.Value(a, key) != setting.Value(b, key)
}

func WithoutJoining(settings layout.Settings) layout.Settings {
	rest := Merged(settings)
	maps.DeleteFunc(rest, func(key string, _ []string) bool { return layout.ForJoining(key) })
	return rest
}

// A record is a comment in a machine's file. It names the keys that the cluster file has set, so that
// a key that leaves the cluster file is removed and one that was added by hand is not. As a part of
// the file, it changes and goes back together with the settings.
var RecordLine = regexp.MustCompile(`(?m)^# Set by the cluster file \(([0-9a-f]+)\):(.*)\n?`)

// RecordOf has a checksum of the values that can change and differ from their defaults.
func RecordOf(wanted layout.Settings, role layout.Role) string {
	sum, keys := sha256.New(), ""
	for _, key := range wanted.Keys() {
		if !setting.AppliesTo(key, role) {
			continue
		}
		if keys += " " + key; Differs(wanted, nil, key) && setting.Fixed(key) == "" {
			fmt.Fprintf(sum, "%s=%q", key, setting.Value(wanted, key))
		}
	}
	return fmt.Sprintf("# Set by the cluster file (%.4x):%s\n", sum.Sum(nil), keys)
}

// RecordedKeys are those that the record in the service's file names.
func (s *Service) RecordedKeys() []string {
	if was := RecordLine.FindStringSubmatch(s.Config); was != nil {
		return slices.Sorted(strings.FieldsSeq(was[2]))
	}
	return nil
}

// SSHAdvertise is the default address of a first server. On a machine with several networks, the
// user's choice for SSH is the best guess.
func (s *Service) SSHAdvertise() layout.Settings {
	wanted := Merged(s.Kept, s.Host.Wanted[s.Role])
	listensOnAll := wanted.Get("addr") == "" || strings.HasPrefix(wanted.Get("addr"), ":")
	given := cmp.Or(wanted.Get("cluster-cidr"), wanted.Get("service-cidr"))
	primary, _, _ := strings.Cut(given, ",")
	ipv6 := strings.Contains(primary, ":") || given == "" && s.Host.OnlyIPv6
	ip, err := netip.ParseAddr(s.Host.Address)
	if err != nil || ip.Is6() != ipv6 || !ip.IsGlobalUnicast() || !listensOnAll || wanted.Get("advertise") != "" {
		return nil
	}
	chosen := layout.Settings{"advertise": {s.Host.Address}}
	if ipv6 && given == "" { // written down, so that other machines inherit them and a change is seen as one
		chosen["cluster-cidr"], chosen["service-cidr"] = []string{setting.DefaultCIDR("cluster-cidr", true)}, []string{setting.DefaultCIDR("service-cidr", true)}
	}
	return chosen
}

const VIPKey = "vip"
