package apiserver

import (
	"sync/atomic"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func claimJSON(name, more string) string {
	return `{"metadata":{"name":"` + name + `"},"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}},` + more + `}}`
}

func volumeJSON(name, source string) string {
	return `{"metadata":{"name":"` + name + `"},"spec":{"accessModes":["ReadWriteOnce"],"capacity":{"storage":"1Gi"},` + source + `}}`
}

func resizeJSON(size string) string {
	return `{"spec":{"resources":{"requests":{"storage":"` + size + `"}}}}`
}

const (
	boundJSON = `{"status":{"phase":"Bound","capacity":{"storage":"1Gi"}}}`
	cloneJSON = `"dataSource":{"kind":"PersistentVolumeClaim","name":"origin"}`
)

func TestCSIFieldsAreAccepted(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.storageCalls("admin", []storageCall{
		{"POST", storageAPI + "csidrivers", `{"metadata":{"name":"d"}}`, 201, ""},
		{"POST", "/api/v1/persistentvolumes", volumeJSON("v", `"csi":{"driver":"d","volumeHandle":"1"}`), 201, ""},
		{"POST", "/api/v1/persistentvolumes", volumeJSON("device", `"volumeMode":"Block","local":{"path":"/dev/sdb"},
				"nodeAffinity":{"required":{"nodeSelectorTerms":[{"matchExpressions":[{"key":"disk","operator":"Exists"}]}]}}`), 201, ""},
		{"POST", claimsAPI, claimJSON("a", `"volumeMode":"Block"`), 201, ""},
		{"POST", claimsAPI, claimJSON("b", cloneJSON), 201, ""},
		{"POST", claimsAPI, claimJSON("c", `"volumeAttributesClassName":"gold"`), 201, ""},
		{"POST", "/api/v1/namespaces/default/resourcequotas", `{"metadata":{"name":"q"},"spec":{"scopes":["VolumeAttributesClass"]}}`, 201, ""},
		{"POST", "/apis/apps/v1/namespaces/default/statefulsets", `{"metadata":{"name":"s"},"spec":{"selector":{"matchLabels":{"a":"b"}},
				"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}},"volumeClaimTemplates":[` + claimJSON("t", cloneJSON) + `]}}`, 201, ""},
	})
}

func TestCSIFieldsAreRefusedByTheLocalClass(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.storageCalls("admin", []storageCall{
		{"POST", storageAPI + "storageclasses", `{"metadata":{"name":"local","annotations":{"storageclass.kubernetes.io/is-default-class":"true"}},
			"provisioner":"shepherd.io/local","volumeBindingMode":"WaitForFirstConsumer","allowVolumeExpansion":true}`, 201, ""},
		{"POST", claimsAPI, claimJSON("a", `"volumeMode":"Block"`), 403, "does not support volumeMode: Block"},
		{"POST", claimsAPI, claimJSON("a", cloneJSON), 403, "does not support dataSource"},
		{"POST", claimsAPI, claimJSON("a", `"volumeAttributesClassName":"gold"`), 403, "does not support volumeAttributesClassName"},
		{"POST", "/api/v1/persistentvolumes", volumeJSON("v", `"hostPath":{"path":"/data"}`), 201, ""},
		{"POST", claimsAPI, claimJSON("a", `"volumeName":"v"`), 201, ""},
		{"PATCH", claimsAPI + "/a/status", boundJSON, 200, ""},
		{"PATCH", claimsAPI + "/a", resizeJSON("2Gi"), 403, "only CSI volumes can"},
		{"PATCH", claimsAPI + "/a", `{"spec":{"volumeAttributesClassName":"gold"}}`, 403, "only CSI volumes can"},
	})
}

func TestLocalClaimGrowsAsFarAsItsDiskAllows(t *testing.T) {
	t.Parallel()
	var usage atomic.Pointer[wire.NodeUsage]
	f := newFixture(t, func(cfg *Config) { cfg.NodeUsage = func(string) *wire.NodeUsage { return usage.Load() } })
	const a, class = claimsAPI + "/a", storageAPI + "storageclasses"
	f.storageCalls("admin", []storageCall{
		{"POST", "/api/v1/persistentvolumes", volumeJSON("v", `"local":{"path":"v"},"nodeAffinity":{"required":{"nodeSelectorTerms":[
			{"matchExpressions":[{"key":"kubernetes.io/hostname","operator":"In","values":["n1"]}]}]}}`), 201, ""},
		{"POST", claimsAPI, claimJSON("a", `"volumeName":"v","storageClassName":"local-path"`), 201, ""},
		{"PATCH", a + "/status", boundJSON, 200, ""},
		{"PATCH", a, resizeJSON("2Gi"), 403, "its node n1 does not exist"},
		{"POST", "/api/v1/nodes", `{"metadata":{"name":"n1"},"status":{"nodeInfo":{"containerRuntimeVersion":"shepherd://0.10.0"}}}`, 201, ""},
		{"PATCH", a, resizeJSON("2Gi"), 403, "has an agent older than"},
		{"PATCH", "/api/v1/nodes/n1/status", `{"status":{"nodeInfo":{"containerRuntimeVersion":"shepherd://1"}}}`, 200, ""},
		{"PATCH", a, resizeJSON("2Gi"), 403, "has not reported the free space"},
	})
	fill := func(used, capacity int64) wire.Space {
		return wire.Space{Bytes: wire.Fill{Used: used << 30, Capacity: capacity << 30}}
	}
	usage.Store(&wire.NodeUsage{
		Disks:  []wire.DiskUsage{{Path: "/d", Space: fill(0, 100)}, {Path: "/d/local-volumes", Space: fill(6, 10)}},
		Claims: []wire.ClaimUsage{{Namespace: "default", Name: "a", Space: fill(1, 1)}},
	})
	f.storageCalls("admin", []storageCall{
		{"PATCH", a, resizeJSON("6Gi"), 403, "can hold at most 5Gi, because 4Gi are free and the claim has 1Gi"},
		{"PATCH", a, resizeJSON("100E"), 403, "can hold at most 5Gi"},
		{"PATCH", a, resizeJSON("512Mi"), 422, "cannot shrink"},
		{"PATCH", a, `{"spec":{"volumeAttributesClassName":"gold"}}`, 403, "only CSI volumes can"},
		{"PATCH", a, resizeJSON("4Gi"), 200, ""},
		{"POST", class, `{"metadata":{"name":"local-path"},"provisioner":"shepherd.io/local",
			"volumeBindingMode":"WaitForFirstConsumer"}`, 201, ""},
		{"PATCH", a, resizeJSON("5Gi"), 403, "set allowVolumeExpansion"},
		{"PATCH", class + "/local-path", `{"allowVolumeExpansion":true}`, 200, ""},
		{"PATCH", a, resizeJSON("5Gi"), 200, ""},
	})
}

func TestCSIChangesAreCharged(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const a, quotas = claimsAPI + "/a", "/api/v1/namespaces/default/resourcequotas"
	f.storageCalls("admin", []storageCall{
		{"POST", storageAPI + "storageclasses", `{"metadata":{"name":"fast"},"provisioner":"d","allowVolumeExpansion":true}`, 201, ""},
		{"POST", quotas, `{"metadata":{"name":"all"},"spec":{"hard":{"requests.storage":"5Gi"}}}`, 201, ""},
		{"POST", quotas, `{"metadata":{"name":"gold"},"spec":{"hard":{"persistentvolumeclaims":"1"},
			"scopeSelector":{"matchExpressions":[{"scopeName":"VolumeAttributesClass","operator":"In","values":["gold"]}]}}}`, 201, ""},
		{"POST", claimsAPI, claimJSON("a", `"storageClassName":"fast"`), 201, ""},
		{"PATCH", a + "/status", boundJSON, 200, ""},
		{"PATCH", a, resizeJSON("6Gi"), 403, "exceeded quota: all"},
		{"PATCH", a, resizeJSON("5Gi"), 200, ""},
		{"PATCH", a + "/status", `{"status":{"allocatedResources":{"storage":"5Gi"}}}`, 200, ""},
		{"PATCH", a, resizeJSON("2Gi"), 200, ""},
		{"POST", claimsAPI, claimJSON("b", `"storageClassName":"fast"`), 403, "exceeded quota: all"},
		{"PATCH", a + "/status", `{"status":{"allocatedResources":{"storage":"2Gi"}}}`, 200, ""},
		{"POST", claimsAPI, claimJSON("b", `"storageClassName":"fast"`), 201, ""},

		{"PATCH", a, `{"spec":{"volumeAttributesClassName":"gold"}}`, 200, ""},
		{"PATCH", a + "/status", `{"status":{"currentVolumeAttributesClassName":"gold"}}`, 200, ""},
		{"PATCH", a, `{"spec":{"volumeAttributesClassName":"silver"}}`, 200, ""},
		{"POST", claimsAPI, claimJSON("c", `"volumeAttributesClassName":"gold"`), 403, "exceeded quota: gold"},
		{"PATCH", a + "/status", `{"status":{"currentVolumeAttributesClassName":"silver"}}`, 200, ""},
		{"POST", claimsAPI, claimJSON("c", `"volumeAttributesClassName":"gold"`), 201, ""},
		{"PATCH", a, `{"spec":{"volumeAttributesClassName":"gold"}}`, 403, "exceeded quota: gold"},

		{"POST", "/api/v1/namespaces/default/limitranges", `{"metadata":{"name":"l"},"spec":{"limits":[{"type":"PersistentVolumeClaim","max":{"storage":"2Gi"}}]}}`, 201, ""},
		{"PATCH", a, resizeJSON("3Gi"), 403, "maximum storage"},
	})
}

// Another class would bring its quota and its allowVolumeExpansion to an existing volume.
func TestClaimKeepsItsClass(t *testing.T) {
	t.Parallel()
	const annotate = `{"metadata":{"annotations":{"volume.beta.kubernetes.io/storage-class":"gold"}}}`
	newFixture(t).storageCalls("admin", []storageCall{
		{"POST", claimsAPI, claimJSON("static", `"volumeName":"v","storageClassName":""`), 201, ""},
		{"PATCH", claimsAPI + "/static", annotate, 422, "immutable"},
		{"POST", claimsAPI, claimJSON("new", `"volumeName":""`), 201, ""},
		{"PATCH", claimsAPI + "/new", annotate, 200, ""},
		{"PATCH", claimsAPI + "/new", `{"metadata":{"annotations":null}}`, 422, "immutable"},
	})
}
