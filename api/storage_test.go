package api

import "testing"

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
