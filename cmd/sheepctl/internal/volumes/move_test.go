package volumes

import (
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestOnlyLocalVolumesMove(t *testing.T) {
	client, _ := newClient(t, "")
	err := client.Move(t.Context(), "data", "c", false)
	if err == nil || !strings.Contains(err.Error(), "volume rebuild") {
		t.Errorf("a replicated volume: %v", err)
	}
	for want, source := range map[string]corev1.PersistentVolumeSource{
		"an administrator has chosen": {Local: &corev1.LocalVolumeSource{Path: "/mnt/disk"}},
		"not of the class local":      {NFS: &corev1.NFSVolumeSource{}},
	} {
		err := checkMovable(&corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{PersistentVolumeSource: source}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOlderServersAreRefused(t *testing.T) {
	for version, moves := range map[string]bool{
		"": false, "v0.7.0+64c1f12": false,
		"v0.8.0-0.20270102163657+1a2b3c4.dirty": true, "v0.8.0": true, "v1.0.0": true,
	} {
		members := []wire.Member{{Name: "down"}, {Name: "b", Healthy: true, Version: version}}
		if err := CheckServers(members); (err == nil) != moves {
			t.Errorf("%q: %v", version, err)
		}
	}
}

// A request that an older leader has stored must not move the volume after a later upgrade.
func TestUnreadRequestIsWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, api := newClient(t, "")
		err := client.Move(t.Context(), "plain", "b", false)
		if err == nil || !strings.Contains(err.Error(), "withdrawn") {
			t.Errorf("got %v", err)
		}
		v, err := api.PersistentVolumes().Get(t.Context(), "plain", metav1.GetOptions{})
		if err != nil || v.Annotations[volumemove.AnnotationRequest] != "" {
			t.Errorf("the volume is %v: %v", v, err)
		}
	})
}
