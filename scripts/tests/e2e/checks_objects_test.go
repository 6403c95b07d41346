package e2e

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func (c checkedCluster) proveObjects(t *testing.T) {
	p := emptySpace(t, c.testCluster, "shop")
	p.apply(t, manifest("web", 2))
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	cases := slices.Concat(c.placementCases(t, p), c.addressCases(t, p), c.storageCases(t, p))
	checktest.Prove(t, p.shell, cases...)
	checktest.Prove(t, p.shell, hostPathCase(t, p)) // its remedy puts two replicas on one node, which the check spread reports
}

// idleDeployment takes further fields of the template's metadata, of its spec, and of its container.
func idleDeployment(name string, replicas int, metadata, spec, container string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}, %[4]s}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: %[3]s, %[6]s}], %[5]s}
`, name, replicas, webRef, metadata, spec, container)
}

func (c checkedCluster) placementCases(t *testing.T, p *clientProgram) []checktest.Case {
	const rareRef = "e2e/rare:1"
	archive := filepath.Join(t.TempDir(), "rare.tar")
	p.mustType(t, "mkimage -o "+archive+" -ref "+rareRef+" "+filepath.Join(binDir, "webapp"))
	return []checktest.Case{{
		Check: "spread", Subject: "deployment/shop/pair", Status: "warning", Message: "all 2 replicas are on node w1",
		Break: func(t *testing.T) {
			p.run(t, "cordon", "w2")
			p.apply(t, idleDeployment("pair", 2, "", "", ""))
			p.run(t, "rollout", "status", "deployment/pair", "--timeout=300s")
			p.run(t, "uncordon", "w2")
		},
		Remedy: "sheepctl delete pod",
	}, {
		Check: "capacity", Subject: "node/", Status: "warning", Message: "which no other node has free",
		Break: func(t *testing.T) {
			cores := resource.MustParse(p.run(t, "get", "node", "w1", "-o", "jsonpath={.status.allocatable.cpu}"))
			requests := fmt.Sprintf("resources: {requests: {cpu: %dm}}", cores.MilliValue()*6/10)
			p.apply(t, idleDeployment("large", 2, "", "", requests))
		},
		Remedy: "lower the requests or replicas",
		Fix:    func(t *testing.T, _ checktest.Finding) { p.run(t, "scale", "deployment/large", "--replicas=1") },
	}, {
		Check: "unsupported", Subject: "deployment/shop/shaped", Status: "warning", Quiet: true,
		Break: func(t *testing.T) {
			p.apply(t, idleDeployment("shaped", 1, "annotations: {kubernetes.io/egress-bandwidth: 1M}", "", ""))
		},
		Remedy: "remove it",
		Fix:    func(t *testing.T, _ checktest.Finding) { p.apply(t, idleDeployment("shaped", 1, "", "", "")) },
	}, {
		Check: "variables", Subject: "secret/shop/login", Status: "warning", Quiet: true,
		Break:  func(t *testing.T) { changePasswordOfRunningPods(t, p) },
		Remedy: "sheepctl rollout restart",
	}, {
		Check: "image", Subject: "image/" + rareRef, Status: "warning", Message: "w1 has its only copy", Quiet: true,
		Break: func(t *testing.T) {
			noError(t, importImage(c.workers[0], archive))
			rare := idleDeployment("rare", 1, "", "nodeName: w1", "imagePullPolicy: Never")
			p.apply(t, strings.Replace(rare, webRef, rareRef, 1))
		},
		Remedy: "sheepctl image import",
		Fix:    func(t *testing.T, f checktest.Finding) { f.Type(t, "sheepctl image import", "FILE", archive) },
	}}
}

// hostPathCase has two replicas, because a single one follows its data by itself.
func hostPathCase(t *testing.T, p *clientProgram) checktest.Case {
	hostPath := "volumes: [{name: data, hostPath: {path: " + t.TempDir() + "}}]"
	const mount = "volumeMounts: [{name: data, mountPath: /data}]"
	return checktest.Case{
		Check: "hostpath", Subject: "deployment/shop/files", Status: "warning", Quiet: true,
		Break:  func(t *testing.T) { p.apply(t, idleDeployment("files", 2, "", hostPath, mount)) },
		Remedy: "a nodeSelector for kubernetes.io/hostname",
		Fix: func(t *testing.T, _ checktest.Finding) {
			p.apply(t, idleDeployment("files", 2, "", hostPath+", nodeSelector: {kubernetes.io/hostname: w1}", mount))
		},
	}
}

// changePasswordOfRunningPods changes it until the pods are clearly older, because their start is in whole seconds.
func changePasswordOfRunningPods(t *testing.T, p *clientProgram) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: %s}\n"
	p.apply(t, fmt.Sprintf(secret, rand.Text()))
	p.apply(t, idleDeployment("reader", 2, "", "", "envFrom: [{secretRef: {name: login}}]"))
	p.run(t, "rollout", "status", "deployment/reader", "--timeout=300s")
	testenv.Until(t, "a warning about the old password", func() bool {
		p.apply(t, fmt.Sprintf(secret, rand.Text()))
		out, _ := p.try(t, "", "doctor", "-n", p.namespace)
		return strings.Contains(out, "secret/"+p.namespace+"/login")
	})
}

func tlsSecretFor(t *testing.T, host string) string {
	chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
	noError(t, err)
	return fmt.Sprintf("apiVersion: v1\nkind: Secret\nmetadata: {name: tls}\ntype: kubernetes.io/tls\n"+
		"stringData: {tls.crt: %q, tls.key: %q}\n", chain, key)
}

func (c checkedCluster) addressCases(t *testing.T, p *clientProgram) []checktest.Case {
	const vip = "10.99.0.210"
	const balancer = "apiVersion: v1\nkind: Service\nmetadata: {name: %s}\n" +
		"spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: 8080}], %s}\n"
	plain := ingressManifest("plain", "plain.test", "", "")
	p.apply(t, fmt.Sprintf(balancer, "public", "loadBalancerIP: "+vip)+plain)
	p.apply(t, tlsSecretFor(t, "shop.test"))
	p.apply(t, ingressManifest("shop", "shop.test", "", "{hosts: [shop.test], secretName: tls}"))
	return []checktest.Case{{
		Check: "ingress", Subject: "ingress/shop/plain", Status: "failed", Message: "no proxy serves it",
		Break:  func(t *testing.T) { p.apply(t, strings.Replace(plain, "ClassName: shepherd", "ClassName: sheperd", 1)) },
		Remedy: "set its ingressClassName to shepherd",
		Fix:    func(t *testing.T, _ checktest.Finding) { p.apply(t, plain) },
	}, {
		Check: "site-certificate", Subject: "secret/shop/tls", Status: "failed", Message: "not shop.test",
		Break:  func(t *testing.T) { p.apply(t, tlsSecretFor(t, "other.test")) },
		Remedy: "put a valid certificate into the Secret",
		Fix:    func(t *testing.T, _ checktest.Finding) { p.apply(t, tlsSecretFor(t, "shop.test")) },
	}, {
		Check: "load-balancer", Subject: "service/shop/classy", Status: "failed", Message: "Pending", Quiet: true,
		Break:  func(t *testing.T) { p.apply(t, fmt.Sprintf(balancer, "classy", "loadBalancerClass: example.com/lb")) },
		Remedy: "create it without a class",
		Fix: func(t *testing.T, _ checktest.Finding) {
			p.run(t, "delete", "service/classy")
			p.apply(t, fmt.Sprintf(balancer, "classy", ""))
			p.run(t, "wait", "service/classy", "--for=jsonpath={.status.loadBalancer.ingress}", "--timeout=300s")
		},
	}, {
		Check: "vip", Subject: "service/shop/public", Status: "failed", Message: "does not deliver the VIP",
		Break: func(t *testing.T) {
			for _, w := range c.workers {
				dropOnly(t, w, addressedTo(vip))
			}
		},
		Remedy: "pass any firewall",
		Fix: func(t *testing.T, _ checktest.Finding) {
			for _, w := range c.workers {
				dropOnly(t, w)
			}
		},
	}}
}

func (c checkedCluster) storageCases(t *testing.T, p *clientProgram) []checktest.Case {
	target, passphrase := filepath.Join(c.dir, "target"), filepath.Join(c.dir, "passphrase")
	p.apply(t, dataClaim+claimPod("db"))
	p.run(t, "wait", "--for=condition=Ready", "pod/db", "--timeout=300s")
	p.mustType(t, fmt.Sprintf("mkdir %s; sheepctl backup passphrase %s; "+
		"sheepctl backup schedule --volumes --to %[1]s --passphrase-file %[2]s", target, passphrase))
	claimOf := func(class string) string {
		return strings.NewReplacer("name: data", "name: typo", "spec: {", "spec: {storageClassName: "+class+", ").
			Replace(dataClaim)
	}
	return []checktest.Case{{
		Check: "volume-backup", Subject: "volumes", Status: "warning", Message: "in no backup: shop/data",
		Break:  func(t *testing.T) { p.run(t, "backup", "schedule", "--volumes=false") },
		Remedy: "sheepctl backup schedule --volumes",
	}, {
		Check: "claim", Subject: "pvc/shop/typo", Status: "warning", Message: "no StorageClass locl", Quiet: true,
		Break:  func(t *testing.T) { p.apply(t, claimOf("locl")) },
		Remedy: "create the claim again",
		Fix: func(t *testing.T, f checktest.Finding) {
			_, rows, _ := strings.Cut(f.Type(t, "sheepctl get storageclasses"), "\n")
			class, _, _ := strings.Cut(rows, " ")
			p.run(t, "delete", "pvc/typo")
			p.apply(t, claimOf(class)+strings.Replace(claimPod("typo"), "claimName: data", "claimName: typo", 1))
			p.run(t, "wait", "--for=condition=Ready", "pod/typo", "--timeout=300s")
		},
	}}
}
