package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// shopTemplate has two databases that must run on different nodes. Each revision changes a label and a key.
const shopTemplate = `{{ range list "a" "b" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ . }}, labels: {revision: "{{ $.Release.Revision }}"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ . }}, labels: {revision: "{{ $.Release.Revision }}"}}
spec:
  replicas: 1
  selector: {matchLabels: {db: {{ . }}}}
  template:
    metadata: {labels: {db: {{ . }}, tier: db}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {tier: db}}}
      containers:
      - {name: db, image: "{{ $.Values.image }}", args: [cat], stdin: true, volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, persistentVolumeClaim: {claimName: {{ . }}}}]
---
{{ end }}
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {key-{{ .Release.Revision }}: value}
`

// shop is a Helm release in a namespace of its own, with a backup of its rows.
type shop struct {
	*clientProgram
	t     *testing.T
	c     *testCluster
	helm  clientProgram
	chart string
}

func newShop(t *testing.T, c *testCluster, namespace, helm string) *shop {
	s := &shop{clientProgram: emptySpace(t, c, namespace), t: t, c: c}
	s.helm = *s.clientProgram
	s.helm.path = testenv.Fetched(t, helm)
	s.chart = writeFiles(t, map[string]string{
		"Chart.yaml":         "apiVersion: v2\nname: shop\nversion: 0.1.0\n",
		"values.yaml":        "image: " + toolsRef + "\n",
		"templates/db.yaml":  shopTemplate,
		"templates/web.yaml": manifest("web", 1),
	})
	s.upgrade()
	s.save("rows")
	return s
}

func (s *shop) upgrade() {
	s.t.Helper()
	s.helm.run(s.t, "upgrade", "--install", "shop", s.chart, "--wait", "--timeout=300s")
}

func (s *shop) expect(code int, command string, parts ...string) string {
	s.t.Helper()
	out, got := s.try(s.t, "", strings.Fields(command)...)
	s.t.Logf("sheepctl %s\n%s", command, out)
	if got != code {
		s.t.Fatalf("exit code %d, want %d", got, code)
	}
	for _, part := range parts {
		if !strings.Contains(out, part) {
			s.t.Fatalf("want %q", part)
		}
	}
	return out
}

func (s *shop) await(command, part string) {
	s.t.Helper()
	s.c.await(s.t, 2*time.Minute, command+" says "+part, func(context.Context) error {
		if out, _ := s.try(s.t, "", strings.Fields(command)...); !strings.Contains(out, part) {
			return fmt.Errorf("it says:\n%s", out)
		}
		return nil
	})
}

func (s *shop) save(rows string) {
	s.t.Helper()
	for _, pod := range []string{"a-0", "b-0"} {
		s.run(s.t, "exec", pod, "--", "/tools", "write", "/data/file", rows+"-"+pod)
	}
	s.run(s.t, "backup", "now")
}

func (s *shop) wantRows(rows string) {
	s.t.Helper()
	for _, pod := range []string{"a-0", "b-0"} {
		s.expect(0, "exec "+pod+" -- /tools show /data/file", rows+"-"+pod)
	}
}

// erase deletes objects, and then the volumes that are kept for their claims. So only backups have the data.
func (s *shop) erase(objects string) {
	s.t.Helper()
	s.expect(0, "delete "+objects)
	s.eraseDeletedVolumes()
}

func (s *shop) eraseDeletedVolumes() {
	s.t.Helper()
	s.c.await(s.t, 2*time.Minute, "the deleted volumes are erased", func(ctx context.Context) error {
		api := s.c.client.CoreV1()
		list, err := api.PersistentVolumes().List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, v := range list.Items {
			ref := v.Spec.ClaimRef
			if ref == nil || ref.Namespace != s.namespace || v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
				continue
			}
			if claim, err := api.PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{}); err == nil && claim.UID == ref.UID {
				continue
			}
			return errors.Join(errors.New(v.Name+" is left"), api.PersistentVolumes().Delete(ctx, v.Name, metav1.DeleteOptions{}))
		}
		return nil
	})
}

func (s *shop) stopDatabases() {
	s.expect(0, "scale statefulset a b --replicas=0")
	s.await("get pods -l tier=db", "No resources")
}

// TestUndoADeletion gets a Helm release back after each kind of mistake.
//
//gate:release data
func TestUndoADeletion(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := ownCluster(t, 2)
	target, pass := filepath.Join(c.dir, "target"), filepath.Join(c.dir, "pass")
	if err := os.Mkdir(target, 0o700); err != nil {
		t.Fatal(err)
	}
	c.sheepctl(t).run(t, "backup", "passphrase", pass)
	c.sheepctl(t).run(t, "backup", "schedule", "--volumes", "--to", target, "--passphrase-file", pass)

	t.Run("namespace", func(t *testing.T) { undoNamespace(newShop(t, c, "shop", "helm4")) })
	t.Run("reinstalled", func(t *testing.T) { undoReinstallation(newShop(t, c, "again", "helm3")) })
	t.Run("release", func(t *testing.T) { undoUninstall(newShop(t, c, "release", "helm4")) })
	t.Run("directory", func(t *testing.T) { undoDeletedDirectory(newShop(t, c, "directory", "helm3")) })
	t.Run("without backups", func(t *testing.T) { undoWithoutBackups(newShop(t, c, "unsaved", "helm3")) })
}

// ownedByACustomObject is as an operator leaves it, with a site beside it.
const ownedByACustomObject = `apiVersion: v1
kind: Secret
metadata: {name: password, ownerReferences: [{apiVersion: example.com/v1, kind: Ledger, name: main, uid: %s}]}
stringData: {password: old}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: shepherd
  rules:
  - host: shop.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
`

const ledgerDefinition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ledgers.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Ledger, plural: ledgers}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`

func undoNamespace(s *shop) {
	const ledgerUID, restore = "get ledger main -o jsonpath={.metadata.uid}", "backup restore-namespace shop"
	s.apply(s.t, ledgerDefinition)
	s.expect(0, "wait --for=condition=Established crd/ledgers.example.com")
	s.apply(s.t, "apiVersion: example.com/v1\nkind: Ledger\nmetadata: {name: main}\n")
	s.apply(s.t, fmt.Sprintf(ownedByACustomObject, s.expect(0, ledgerUID)))
	s.expect(0, `patch serviceaccount default -p {"automountServiceAccountToken":false}`)
	s.await("get ingress web -o jsonpath={.status}", `"ip"`)
	s.save("newest")
	s.erase("namespace shop")
	s.expect(0, "backup now") // the newest backup lacks the namespace
	s.expect(0, restore+" --dry-run", "create  persistentvolumeclaim/a: with the data of", "nothing was changed")
	s.expect(0, restore+" --only secret/password -o yaml", "password: b2xk")
	s.expect(1, restore+" --at 2001-01-01T00:00:00Z", "no backup up to")
	s.expect(1, "get namespace shop")

	interrupted := s.command("", strings.Fields(restore)...)
	if err := s.machine.Start(interrupted); err != nil {
		s.t.Fatal(err)
	}
	s.c.await(s.t, 2*time.Minute, "the first claim", func(ctx context.Context) error {
		_, err := s.c.client.CoreV1().PersistentVolumeClaims("shop").Get(ctx, "a", metav1.GetOptions{})
		return err
	})
	s.t.Log("killed:", interrupted.Process.Kill(), interrupted.Wait())
	s.expect(0, "backup now") // of the half-restored namespace
	s.expect(0, restore, "Continuing", "site http://shop.test/ responds", "Namespace shop is restored")
	s.wantRows("newest")
	s.expect(0, "get secret password -o jsonpath={.metadata.ownerReferences[0].uid}", s.expect(0, ledgerUID))
	s.expect(0, "get serviceaccount default -o yaml", "automountServiceAccountToken: false")
	s.expect(0, "backup now")
	s.expect(0, restore, "Nothing was changed")

	s.upgrade()
	s.expect(0, "get configmap settings -o jsonpath={.data}", `{"key-2":"value"}`)
	s.wantRows("newest")
}

// undoReinstallation is after a tool such as Flux has created everything again, with empty volumes.
func undoReinstallation(s *shop) {
	const restore = "backup restore-namespace again"
	s.expect(0, "delete namespace again")
	s.expect(0, "create namespace again")
	s.upgrade()
	s.save("blank")
	s.expect(1, "backup restore-volume a --into copy", "2 claims have had the name", "--uid")
	s.expect(0, "backup volumes", "no bound claim with UID")
	choices := strings.Fields(s.expect(1, restore, "2 namespaces have had the name"))
	earlier := restore + " " + choices[len(choices)-4] // "Nothing was changed" follows it

	s.expect(1, earlier, "a new claim has its name")
	s.expect(1, earlier+" --overwrite", "scale its workload to 0")
	s.wantRows("blank")
	s.stopDatabases()
	s.expect(0, earlier+" --overwrite", "leaves its present data in volume")
	s.wantRows("rows")
	s.upgrade()
}

func undoUninstall(s *shop) {
	s.helm.run(s.t, "uninstall", "shop", "--wait")
	s.await("get pvc", "No resources")
	s.eraseDeletedVolumes()
	s.expect(0, "backup now")
	s.expect(0, "backup restore-namespace release --dry-run", "this backup lacks the claim a")
	s.expect(0, "backup restore-volume a")
	s.expect(0, "backup restore-volume b")
	s.upgrade()
	s.upgrade() // this one changes a label of the claims
	s.wantRows("rows")
}

func undoDeletedDirectory(s *shop) {
	volume := s.expect(0, "get pvc a -o jsonpath={.spec.volumeName}")
	for _, w := range s.c.workers {
		if err := os.RemoveAll(filepath.Join(w.Data(), "local-volumes", volume)); err != nil {
			s.t.Fatal(err)
		}
	}
	s.await("doctor", "sheepctl backup restore-volume directory/a")
	s.await("get events", "the data is not on this node")
	s.expect(0, "backup restore-volume directory/a", "into volume "+volume)
	s.expect(0, "wait --for=condition=Ready pod/a-0 --timeout=300s")
	s.wantRows("rows")
}

// undoWithoutBackups has a retained volume that is newer than its backup, and a claim that has opted out.
func undoWithoutBackups(s *shop) {
	const restore = "backup restore-namespace unsaved"
	optedOut := strings.Replace(dataClaim, "name: data", `name: data, annotations: {shepherd.io/backup: "false"}`, 1)
	s.apply(s.t, optedOut+claimPod("cache"))
	s.expect(0, "wait --for=condition=Ready pod/cache --timeout=300s")
	volume := s.expect(0, "get pvc a -o jsonpath={.spec.volumeName}")
	s.expect(0, "patch pv "+volume+` -p {"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	s.expect(0, "backup now")
	s.expect(0, "exec a-0 -- /tools write /data/file unsaved")
	s.expect(0, "delete pv --wait=false "+s.expect(0, "get pvc data -o jsonpath={.spec.volumeName}")) // so it is not kept
	s.expect(0, "delete namespace unsaved --wait=false")

	s.expect(1, restore, "which was retained", "its data is in no backup", "sheepctl volume accept unsaved/data")
	s.await("get events", "the data is not on this node")
	s.expect(1, restore, "its data is in no backup")
	s.expect(1, "volume accept unsaved/data", "empty volume", "--yes")
	s.expect(0, "volume accept unsaved/data --yes")
	s.expect(0, restore, "pod unsaved/cache has 1 of 1")
	s.expect(0, "exec a-0 -- /tools show /data/file", "unsaved")
}
