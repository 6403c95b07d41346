package poddata

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestWhichEmptyDirsMayHoldData(t *testing.T) {
	for name, test := range map[string]struct {
		medium       corev1.StorageMedium
		mounts, init []string
		want         bool
	}{
		"/tmp":                           {mounts: []string{"/tmp"}},
		"below several scratch paths":    {mounts: []string{"/var/cache/nginx/", "/var/run", "/var/log/app", "/run/x", "/var/tmp"}},
		"in memory":                      {medium: corev1.StorageMediumMemory, mounts: []string{"/data"}},
		"/data":                          {mounts: []string{"/data"}, want: true},
		"a name that only begins alike":  {mounts: []string{"/tmpdata"}, want: true},
		"a path that leaves /tmp":        {mounts: []string{"/tmp/../data"}, want: true},
		"also mounted elsewhere":         {mounts: []string{"/tmp", "/srv/app"}, want: true},
		"elsewhere in an init container": {mounts: []string{"/tmp"}, init: []string{"/data"}, want: true},
	} {
		container := func(paths []string) []corev1.Container {
			c := corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: "other", MountPath: "/srv"}}}
			for _, path := range paths {
				c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "v", MountPath: path})
			}
			return []corev1.Container{c}
		}
		spec := &corev1.PodSpec{Containers: container(test.mounts), InitContainers: container(test.init)}
		volume := &corev1.Volume{Name: "v", EmptyDir: &corev1.EmptyDirVolumeSource{Medium: test.medium}}
		if got := MayHoldData(spec, volume); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestKindsOfHostPaths(t *testing.T) {
	for _, test := range []struct {
		path     string
		declared corev1.HostPathType
		want     PathKind
	}{
		{"/srv/db", "", Data},
		{"/", corev1.HostPathDirectory, Data},
		{"/tmp/db", "", Data},
		{"/var/logs", "", Data},
		{"/var/log/../lib/db", "", Data},
		{"/run/media/usb", "", Data},
		{"/var/run/media/usb", "", Data},
		{"/srv/app.sock", "", Data},
		{"/dev/sdb", "", Data},
		{"/dev/disk/by-id/x", "", Data},
		{"/dev/videos/volume", "", Data},
		{"/dev/ttyS0", corev1.HostPathBlockDev, Data},
		{"/srv/app.sock", corev1.HostPathSocket, Device},
		{"/dev/zigbee", corev1.HostPathCharDev, Device},
		{"/dev/ttyUSB0", "", Device},
		{"/dev/net/tun", "", Device},
		{"/dev/", "", Device},
		{"/dev/disk", corev1.HostPathDirectory, Device},
		{"/var/run/docker.sock", "", Device},
		{"/run/dbus", "", Device},
		{"/var/log", "", Common},
		{"/var/lib/kubelet/pods", corev1.HostPathDirectory, Common},
		{"/etc/ssl/certs/", "", Common},
	} {
		if got := KindOf(&corev1.HostPathVolumeSource{Path: test.path, Type: &test.declared}); got != test.want {
			t.Errorf("%s of type %q: got %d, want %d", test.path, test.declared, got, test.want)
		}
	}
}
