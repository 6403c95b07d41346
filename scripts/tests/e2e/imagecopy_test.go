package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestImagesFromOtherNodes has images that only w1 can get, and pods on w2 that need them.
func TestImagesFromOtherNodes(t *testing.T) {
	c := sharedCluster(t)
	p, w1, w2 := c.sheepctl(t), c.workers[0], c.workers[1]
	run := func(args string) { t.Helper(); p.run(t, strings.Fields("-n copies "+args)...) }
	create := func(name, node, spec string) {
		t.Helper()
		manifest := fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec: {nodeName: %s, terminationGracePeriodSeconds: 0, %s}", name, node, spec)
		if out, code := p.try(t, manifest, "-n", "copies", "create", "-f", "-"); code != 0 {
			t.Fatal(out)
		}
	}
	await := func(args, want string) { t.Helper(); c.awaitOutput(t, p, "-n copies "+args, want) }
	p.run(t, "create", "namespace", "copies")
	p.afterwards(t, "delete", "namespace", "copies", "--timeout=300s")
	archive := func(name string) string {
		program := filepath.Join(binDir, name)
		if err := os.Link(filepath.Join(binDir, "webapp"), program); err != nil {
			t.Fatal(err)
		}
		defer os.Remove(program)
		path, err := pack(program, "127.0.0.1:5001/"+name+":1")
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	pod := func(name, node, image, policy, more string) {
		t.Helper()
		create(name, node, fmt.Sprintf("%scontainers: [{name: c, image: %q, imagePullPolicy: %s}]", more, image, policy))
	}
	ready := func(name, event string) {
		t.Helper()
		run("wait --for=condition=Ready --timeout=300s pod/" + name)
		await("events --for pod/"+name, event)
	}

	// An import through the API is recorded. One on a worker is only that node's word.
	p.run(t, "image", "import", "--nodes", "w1", archive("recorded"))
	pod("recorded", "w2", "127.0.0.1:5001/recorded:1", "Never", "")
	if err := importImage(w1, archive("local")); err != nil {
		t.Fatal(err)
	}
	pod("early", "w2", "127.0.0.1:5001/local:1", "IfNotPresent", "hostPID: true, ")
	ready("recorded", "from node w1 (an administrator imported this digest)")
	await("events --for pod/early", "not copied from another node: only one node has it")
	pod("first", "w1", "127.0.0.1:5001/local:1", "IfNotPresent", "")
	ready("first", "already present")
	run("delete pod first")
	pod("second", "w2", "127.0.0.1:5001/local:1", "Always", "")
	ready("second", "from node w1 (a pod with the same access runs this digest)")

	// An import on a server's machine is recorded too.
	both := t.TempDir()
	if err := os.Symlink(c.kubeconfig(), filepath.Join(both, "admin.kubeconfig")); err != nil {
		t.Fatal(err)
	}
	p.run(t, "image", "import", "--data-dir", both, archive("beside"))
	c.awaitOutput(t, p, "get configmap -n kube-system shepherd-imported-images -o yaml", "127.0.0.1:5001/beside:1@sha256:")

	// A private registry that works for w1, and hangs for w2.
	digest := privateRegistry(t, w1)("weights=private")
	var silent net.Listener
	inNetworkOf(t, w2.Machine, func(int) (err error) {
		silent, err = net.Listen("tcp", "127.0.0.1:5000")
		return err
	})
	defer silent.Close()
	run("create secret docker-registry login --docker-server=127.0.0.1:5000 --docker-username=u --docker-password=p")
	private := func(name, node, secret, policy string) {
		t.Helper()
		create(name, node, fmt.Sprintf("imagePullSecrets: [{name: %s}], volumes: [{name: model, image: {reference: %q, pullPolicy: %s}}], "+
			"containers: [{name: c, image: %q, volumeMounts: [{name: model, mountPath: /model}]}]", secret, modelRef, policy, webRef))
	}
	private("pulled", "w1", "login", "IfNotPresent")
	ready("pulled", "Successfully pulled")
	private("with", "w2", "login", "IfNotPresent")
	ready("with", digest+" from node w1")
	await("events --for pod/with", "the registry does not respond")
	silent.Close()
	private("without", "w2", "none", "Always") // although w2 has the image now
	await("events --for pod/without", "pulled it with credentials that neither")
	await("get pod early -o jsonpath={.status.phase}", "Pending")
}
