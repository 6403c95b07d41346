package nodefeature

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestNeeds(t *testing.T) {
	cases := map[string]string{
		`{hostUsers: true, setHostnameAsFQDN: true, resources: {}, securityContext: {}}`: "",
		`{hostUsers: false, volumes: [{csi: {}}]}`:                                       "UserNamespaces CSI",
		`resources: {limits: {hugepages-1Gi: 1Gi}}`:                                      HugePages,
		`securityContext: {seccompProfile: {type: Localhost}}`:                           LocalhostSeccomp,
		`securityContext: {appArmorProfile: {type: Localhost}}`:                          AppArmor,
		`volumes: [{csi: {}}, {csi: {}}, {image: {}}, {emptyDir: {medium: Memory}}]`:     CSI,
		`volumes: [{emptyDir: {medium: HugePages-2Mi}}]`:                                 HugePages,
	}
	for container, want := range map[string]string{
		`resources: {limits: {hugepages-2Mi: 2Mi}}`:             HugePages,
		`resources: {limits: {hugepages-2Mi: 0, memory: 1Gi}}`:  "",
		`securityContext: {seccompProfile: {type: Localhost}}`:  LocalhostSeccomp,
		`securityContext: {appArmorProfile: {type: Localhost}}`: AppArmor,
	} {
		for _, list := range []string{"containers", "initContainers", "ephemeralContainers"} {
			cases[list+": [{}, {"+container+"}]"] = want
		}
	}
	for text, want := range cases {
		var spec corev1.PodSpec
		if err := yaml.UnmarshalStrict([]byte(text), &spec); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, n := range Needs(&spec) {
			got = append(got, n.Feature)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s needs %q, want %q", text, got, want)
		}
		if want == "" && testing.AllocsPerRun(10, func() { Needs(&spec) }) > 0 {
			t.Errorf("%s allocates", text)
		}
	}
}
