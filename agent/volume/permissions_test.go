package volume

import (
	"fmt"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestModesAndOwners(t *testing.T) {
	const items = "items: [{key: k, path: own, user: 7}, {key: k, path: other}]"
	for _, test := range []struct{ volume, security, path, want string }{
		{"emptyDir: {mode: 0750}", "", ".", "750 0:0"},
		{"emptyDir: {mode: 01777}", "", ".", "1777 0:0"},
		{"emptyDir: {mode: 0700, medium: Memory}", "", ".", "700 0:0"},
		{"emptyDir: {mode: 01700}", "fsGroup: 9", ".", "3770 0:9"},
		{"secret: {secretName: s, defaultUser: 5, defaultMode: 0400}", "", "k", "400 5:0"},
		{"secret: {secretName: s, defaultUser: 5, defaultMode: 0400}", "fsGroup: 9", "k", "440 5:9"},
		{"configMap: {name: c, defaultUser: 5, " + items + "}", "", "own", "644 7:0"},
		{"configMap: {name: c, defaultUser: 5, " + items + "}", "", "other", "644 5:0"},
		{"configMap: {name: c, " + items + "}", "runAsUser: 3", "other", "644 0:0"},
		{"projected: {defaultUser: 5, sources: [{secret: {name: s}}]}", "", "k", "644 5:0"},
		{"projected: {defaultUser: 5, sources: [{serviceAccountToken: {path: t}}]}", "runAsUser: 3", "t", "600 5:0"},
		{"projected: {defaultUser: 5, sources: [{serviceAccountToken: {path: t, user: 0}}]}", "", "t", "600 0:0"},
	} {
		t.Run(test.volume, func(t *testing.T) {
			m := newManager(t, &objects{
				configMaps: map[string]map[string]string{"c": {"k": "v"}}, secrets: map[string]map[string][]byte{"s": {"k": []byte("v")}},
			})
			pod := podWith()
			spec := "{containers: [{name: c}], securityContext: {" + test.security + "}, volumes: [{name: v, " + test.volume + "}]}"
			if err := yaml.UnmarshalStrict([]byte(spec), &pod.Spec); err != nil {
				t.Fatal(err)
			}
			if err := m.Setup(t.Context(), pod, Info{}); err != nil {
				t.Fatal(err)
			}
			mount, err := mountOf(t, m, pod, corev1.VolumeMount{Name: "v", MountPath: "/v"})
			if err != nil {
				t.Fatal(err)
			}
			var st unix.Stat_t
			if err := unix.Stat(filepath.Join(mount.Source, test.path), &st); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprintf("%o %d:%d", st.Mode&0o7777, st.Uid, st.Gid); got != test.want {
				t.Errorf("%s has %s, want %s", test.path, got, test.want)
			}
		})
	}
}
